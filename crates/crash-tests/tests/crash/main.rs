//! Crash tests on the simulated disk. They run no node, so they need little of the workspace.

mod raft_storage;
mod storage;
