use std::sync::Arc;
pub(super) fn connect(_: &vltava_config::BrokerConfig) -> Result<Arc<dyn super::Store>, String> {
    Err(String::new())
}
