//! What OpenRaft needs from its application, apart from storage: types, the runtime, the network and election rules.

pub(crate) mod admission;
pub(crate) mod election_delay;
pub(crate) mod encoding;
pub(crate) mod entry_size;
pub(crate) mod lease;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod pre_vote;
pub(crate) mod role_state;
pub(crate) mod runtime;
pub(crate) mod step_down;
pub(crate) mod transfers;
pub(crate) mod types;
pub(crate) mod wire;
