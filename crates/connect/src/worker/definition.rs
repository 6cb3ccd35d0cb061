//! A connector's settings as they are stored.

use vltava_connect_api::{Kind, Properties, mask};

use crate::Origin;
use crate::plugins::Plugin;

/// A connector's settings as given, with references unresolved.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(crate) properties: Properties,
    pub(crate) origin: Origin,
}

impl Definition {
    pub(super) fn name(&self) -> &str {
        self.properties.get("name").map_or("", |name| name.trim())
    }

    /// The settings as they may be shown.
    pub(crate) fn masked(&self, plugin: Option<&Plugin>) -> Properties {
        let settings = plugin.map_or(&[][..], |plugin| plugin.settings);
        let mask = |name: &str, value: &str| {
            let is_password = settings.iter().any(|setting| setting.name == name && setting.kind == Kind::Password);
            if is_password { mask::mask_password(value) } else { mask::mask(name, value) }
        };
        self.properties.iter().map(|(name, value)| (name.clone(), mask(name, value))).collect()
    }
}
