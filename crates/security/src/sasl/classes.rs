//! Checks the settings that name Java classes. Only the classes whose behavior is built in are accepted.

use crate::sasl::settings::{self, ConfigError, Settings};

pub(super) const HANDLER_CLASS: &str = "sasl.server.callback.handler.class";

/// Refuses a class that may check logins in another way. Without the mechanism's prefix, the setting may be meant for
/// another mechanism, so any of Kafka's own classes passes.
pub(super) fn check_handler_class(settings: &Settings<'_>, built_in: &[&'static str]) -> Result<(), ConfigError> {
    let is_kafkas = settings.text(HANDLER_CLASS).is_some_and(|class| class.starts_with(settings::SECURITY_PACKAGE));
    if is_kafkas && settings.get_specific(HANDLER_CLASS).is_none() {
        return Ok(());
    }
    settings.class(HANDLER_CLASS, built_in).map(drop)
}

/// Refuses the classes that would change how a login gets its credentials.
pub(super) fn check_login_classes(settings: &Settings<'_>) -> Result<(), ConfigError> {
    settings.class(
        "sasl.login.class",
        &["authenticator.DefaultLogin", "oauthbearer.internals.OAuthBearerRefreshingLogin"],
    )?;
    settings.class(
        "sasl.client.callback.handler.class",
        &["authenticator.SaslClientCallbackHandler", "oauthbearer.internals.OAuthBearerSaslClientCallbackHandler"],
    )?;
    settings.class(
        "sasl.login.callback.handler.class",
        &[
            "oauthbearer.OAuthBearerLoginCallbackHandler",
            "oauthbearer.secured.OAuthBearerLoginCallbackHandler",
            "oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
        ],
    )?;
    Ok(())
}
