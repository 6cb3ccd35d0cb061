//! Logs and log directories on a real file system.

mod appending;
mod batch;
mod compacting;
mod damaged_files;
mod deleting;
mod flushing;
mod full_disk;
mod importing;
mod incomplete_logs;
mod inspecting;
mod journaling;
mod log_dirs;
mod model;
mod naming;
mod open_file_limit;
mod recovering;
mod regions;
mod relocating;
mod retaining;
mod scrubbing;
mod setting_aside;
mod skipping;
mod snapshots;
mod truncating;

vltava_testing::raise_open_file_limit!();
