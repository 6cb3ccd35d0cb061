//! `vltava-node` for programs that embed a node. Only this crate knows the commit, so it wraps the functions that report it.

pub mod node {
    pub use vltava_node::*;

    pub mod events {
        pub use vltava_node::events::{on_exit, on_stopping};

        /// See [`vltava_node::events::install`].
        pub fn install(node_id: vltava_types::BrokerId) {
            vltava_node::build::set_commit(crate::COMMIT);
            vltava_node::events::install(node_id);
        }
    }

    pub mod metrics {
        use prometheus_client::registry::Registry;
        use vltava_node::NodeView;

        /// See [`vltava_node::metrics::encode`].
        #[must_use]
        pub fn encode(view: Option<&NodeView>) -> String {
            encode_with(view, |_| ())
        }

        /// See [`vltava_node::metrics::encode_with`].
        #[must_use]
        pub fn encode_with(view: Option<&NodeView>, register: impl FnOnce(&mut Registry)) -> String {
            vltava_node::build::set_commit(crate::COMMIT);
            vltava_node::metrics::encode_with(view, register)
        }
    }
}
