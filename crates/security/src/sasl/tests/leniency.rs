//! Settings that Kafka accepts at start-up, and that can be ignored without weakening security.

use super::*;

const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer";

#[test]
fn a_listener_offers_the_mechanisms_that_it_has() {
    let config = server(&format!(
        "sasl.enabled.mechanisms=GSSAPI,SCRAM-SHA-512
         sasl.login.callback.handler.class=com.example.Login
         sasl.server.callback.handler.class={OAUTH}.OAuthBearerValidatorCallbackHandler"
    ));
    assert_eq!(config.unwrap().mechanisms().collect::<Vec<_>>(), [Mechanism::Scram(ScramMechanism::Sha512)]);
    assert!(
        server("sasl.enabled.mechanisms=SCRAM-SHA-512\nsasl.server.callback.handler.class=com.example.Ldap").is_err()
    );
}

#[tokio::test]
async fn the_unsecured_validators_options_allow_unsigned_tokens_unless_a_setting_contradicts_them() {
    let entry = format!("sasl.jaas.config={OAUTH}.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=bob;");
    let lines = format!("sasl.enabled.mechanisms=OAUTHBEARER\nlistener.name.client.oauthbearer.{entry}");
    assert!(server(&lines).is_err());
    let lines = lines.replace(';', " unsecuredValidatorPrincipalClaimName=sub;");
    let client = client(&format!("sasl.mechanism=OAUTHBEARER\nsasl.username=for-librdkafka\n{entry}")).unwrap();
    assert_eq!(log_in(&client, &server(&lines).unwrap(), ScramUsers::NONE).await, Ok("User:bob".to_owned()));
    for contradiction in [
        "vltava.sasl.oauthbearer.allow.unsigned.tokens=false",
        "sasl.oauthbearer.expected.audience=kafka",
        &format!("sasl.server.callback.handler.class={OAUTH}.OAuthBearerValidatorCallbackHandler"),
    ] {
        assert!(server(&format!("{lines}\n{contradiction}")).is_err(), "{contradiction}");
    }
}
