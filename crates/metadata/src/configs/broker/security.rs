//! The broker configs for encryption, authentication, authorization and policies.
//!
//! Setting one that is not honoured stops the start if the operator would rely on protection that is absent.

use crate::configs::define::Importance::{High, Low, Medium};
use crate::configs::define::{
    ConfigDef, boolean, class, double, int, list, long, password, short, string, unset_class, unset_int, unset_list,
    unset_string,
};

pub(super) const TABLE: &[ConfigDef] = &[
    boolean("allow.everyone.if.no.acl.found", "false", Low)
        .honoured()
        .doc("Whether everybody may use a resource that no ACL matches."),
    unset_class("alter.config.policy.class.name", Low),
    string("authorizer.class.name", "", Low)
        .honoured()
        .doc("Enables ACLs. Kafka's StandardAuthorizer and AclAuthorizer both select the built-in authorizer."),
    long("connections.max.reauth.ms", "0", Medium)
        .honoured()
        .doc("A SASL client must log in again after this long. 0 is never."),
    unset_class("create.topic.policy.class.name", Low),
    long("delegation.token.expiry.check.interval.ms", "3600000", Low),
    long("delegation.token.expiry.time.ms", "86400000", Medium),
    long("delegation.token.max.lifetime.ms", "604800000", Medium),
    password("delegation.token.secret.key", Medium),
    class(
        "principal.builder.class",
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        Medium,
    )
    .per_broker(),
    unset_class("sasl.client.callback.handler.class", Medium)
        .honoured()
        .doc("Only Kafka's built-in classes are accepted."),
    list("sasl.enabled.mechanisms", "GSSAPI", Medium)
        .per_broker()
        .honoured()
        .doc("Any of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER. A SASL listener needs it."),
    password("sasl.jaas.config", Medium)
        .per_broker()
        .honoured()
        .doc("The JAAS entry of one listener and mechanism. It needs both prefixes."),
    string("sasl.kerberos.kinit.cmd", "/usr/bin/kinit", Medium).per_broker(),
    long("sasl.kerberos.min.time.before.relogin", "60000", Medium).per_broker(),
    list("sasl.kerberos.principal.to.local.rules", "DEFAULT", Medium).per_broker(),
    unset_string("sasl.kerberos.service.name", Medium).per_broker(),
    double("sasl.kerberos.ticket.renew.jitter", "0.05", Medium).per_broker(),
    double("sasl.kerberos.ticket.renew.window.factor", "0.8", Medium).per_broker(),
    unset_class("sasl.login.callback.handler.class", Medium)
        .honoured()
        .doc("Only Kafka's built-in classes are accepted."),
    unset_class("sasl.login.class", Medium).honoured().doc("Only Kafka's built-in classes are accepted."),
    unset_int("sasl.login.connect.timeout.ms", Low)
        .honoured()
        .doc("How long connecting to the token endpoint may take."),
    unset_int("sasl.login.read.timeout.ms", Low).honoured().doc("How long the token endpoint may take to respond."),
    short("sasl.login.refresh.buffer.seconds", "300", Medium).per_broker(),
    short("sasl.login.refresh.min.period.seconds", "60", Medium).per_broker(),
    double("sasl.login.refresh.window.factor", "0.8", Medium)
        .per_broker()
        .honoured()
        .doc("The part of a token's lifetime after which this node asks for a new one."),
    double("sasl.login.refresh.window.jitter", "0.05", Medium).per_broker(),
    long("sasl.login.retry.backoff.max.ms", "10000", Low)
        .honoured()
        .doc("The longest pause between requests for a token."),
    long("sasl.login.retry.backoff.ms", "100", Low).honoured().doc("The first pause between requests for a token."),
    string("sasl.mechanism.controller.protocol", "GSSAPI", High)
        .honoured()
        .doc("How nodes log in to a controller listener. Unset, the first enabled mechanism."),
    string("sasl.mechanism.inter.broker.protocol", "GSSAPI", Medium)
        .per_broker()
        .honoured()
        .doc("How nodes log in to the inter-broker listener. Unset, the first enabled mechanism."),
    boolean("sasl.oauthbearer.allow.unverified.audience", "false", Medium)
        .honoured()
        .doc("Accepts tokens of any audience if sasl.oauthbearer.expected.audience is not set."),
    boolean("sasl.oauthbearer.allow.unverified.issuer", "false", Medium)
        .honoured()
        .doc("Accepts tokens of any issuer if sasl.oauthbearer.expected.issuer is not set."),
    string("sasl.oauthbearer.assertion.algorithm", "RS256", Medium)
        .honoured()
        .doc("RS256 or ES256, for the assertion with which this node asks for a token."),
    unset_string("sasl.oauthbearer.assertion.claim.aud", Medium).honoured().doc("The assertion's audience."),
    int("sasl.oauthbearer.assertion.claim.exp.seconds", "300", Low)
        .between(0, 86_400)
        .honoured()
        .doc("How long the assertion is valid."),
    unset_string("sasl.oauthbearer.assertion.claim.iss", Medium)
        .honoured()
        .doc("The assertion's issuer. If set, an assertion replaces the client secret."),
    boolean("sasl.oauthbearer.assertion.claim.jti.include", "false", Medium)
        .honoured()
        .doc("Whether the assertion has a unique id."),
    int("sasl.oauthbearer.assertion.claim.nbf.seconds", "60", Low)
        .between(0, 3600)
        .honoured()
        .doc("How long before its creation the assertion is valid."),
    unset_string("sasl.oauthbearer.assertion.claim.sub", Medium).honoured().doc("The assertion's subject."),
    unset_string("sasl.oauthbearer.assertion.file", Medium)
        .honoured()
        .doc("A file with a signed assertion, which replaces the client secret."),
    unset_string("sasl.oauthbearer.assertion.private.key.file", Medium)
        .honoured()
        .doc("The PEM key that signs the assertion."),
    password("sasl.oauthbearer.assertion.private.key.passphrase", Medium).honoured().doc("The password of that key."),
    unset_string("sasl.oauthbearer.assertion.template.file", Medium)
        .honoured()
        .doc("A JSON file with members for the assertion's header and payload."),
    unset_string("sasl.oauthbearer.client.credentials.client.id", Medium)
        .honoured()
        .doc("The client id with which this node asks for a token."),
    password("sasl.oauthbearer.client.credentials.client.secret", Medium)
        .honoured()
        .doc("The secret with which this node asks for a token."),
    int("sasl.oauthbearer.clock.skew.seconds", "30", Low).honoured().doc("The tolerance for the times in a token."),
    list("sasl.oauthbearer.expected.audience", "", High).honoured().doc("A token must name one of these audiences."),
    unset_string("sasl.oauthbearer.expected.issuer", High).honoured().doc("A token must name this issuer."),
    long("sasl.oauthbearer.jwks.endpoint.refresh.ms", "3600000", Low)
        .honoured()
        .doc("How often the issuer's keys are fetched again."),
    long("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "10000", Low)
        .honoured()
        .doc("The longest pause between requests for the issuer's keys."),
    long("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "100", Low)
        .honoured()
        .doc("The first pause between requests for the issuer's keys."),
    unset_string("sasl.oauthbearer.jwks.endpoint.url", Medium)
        .honoured()
        .doc("Where the issuer publishes the keys that sign tokens."),
    class(
        "sasl.oauthbearer.jwt.retriever.class",
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
        Medium,
    )
    .honoured()
    .doc("Only Kafka's built-in classes are accepted."),
    class(
        "sasl.oauthbearer.jwt.validator.class",
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        Medium,
    )
    .honoured()
    .doc("Only Kafka's built-in classes are accepted."),
    unset_string("sasl.oauthbearer.scope", Medium).honoured().doc("The scope that this node asks a token for."),
    string("sasl.oauthbearer.scope.claim.name", "scope", Low),
    string("sasl.oauthbearer.sub.claim.name", "sub", Low).honoured().doc("The claim that names the user."),
    unset_string("sasl.oauthbearer.token.endpoint.url", Medium)
        .honoured()
        .doc("Where this node gets its token for other nodes."),
    unset_class("sasl.server.callback.handler.class", Medium)
        .honoured()
        .doc("Only Kafka's built-in classes and Strimzi's validator of JWTs are accepted."),
    int("sasl.server.max.receive.size", "524288", Medium).honoured().doc("The largest request before a SASL login."),
    unset_string("security.providers", Low),
    boolean("ssl.allow.dn.changes", "false", Low),
    boolean("ssl.allow.san.changes", "false", Low),
    list("ssl.cipher.suites", "", Medium)
        .per_broker()
        .honoured()
        .doc("The allowed cipher suites, in order of preference. Empty allows all that are supported."),
    string("ssl.client.auth", "none", Medium)
        .one_of(&["required", "requested", "none"])
        .per_broker()
        .honoured()
        .doc("Whether clients need a certificate. On SASL_SSL it counts only with the listener's prefix."),
    list("ssl.enabled.protocols", "TLSv1.2,TLSv1.3", Medium).per_broker().honoured().doc("The allowed TLS versions."),
    string("ssl.endpoint.identification.algorithm", "https", Low)
        .per_broker()
        .honoured()
        .doc("Empty turns off the check of other nodes' host names."),
    unset_class("ssl.engine.factory.class", Low).per_broker().honoured().doc("Only Kafka's default class is accepted."),
    password("ssl.key.password", Medium).per_broker().honoured().doc("The password of the private key."),
    string("ssl.keymanager.algorithm", "SunX509", Medium).per_broker(),
    password("ssl.keystore.certificate.chain", Medium)
        .per_broker()
        .honoured()
        .doc("This node's certificates as PEM text."),
    password("ssl.keystore.key", Medium).per_broker().honoured().doc("This node's private key as PEM text."),
    unset_string("ssl.keystore.location", Medium)
        .per_broker()
        .honoured()
        .doc("The PEM, PKCS12 or JKS file with this node's key and certificates. Reloaded when it changes."),
    password("ssl.keystore.password", Medium).per_broker().honoured().doc("The password of the key store."),
    string("ssl.keystore.type", "JKS", Medium)
        .per_broker()
        .honoured()
        .doc("JKS, JCEKS, PKCS12 or PEM. The file's content decides."),
    string("ssl.principal.mapping.rules", "DEFAULT", Low)
        .per_broker()
        .honoured()
        .doc("The rules that turn a certificate's subject into a user name."),
    string("ssl.protocol", "TLSv1.3", Medium)
        .per_broker()
        .honoured()
        .doc("The highest TLS version that this node offers to other nodes."),
    unset_string("ssl.provider", Medium).per_broker().honoured().doc("Has no effect. A FIPS provider stops the start."),
    unset_string("ssl.secure.random.implementation", Low).per_broker(),
    string("ssl.trustmanager.algorithm", "PKIX", Medium).per_broker(),
    password("ssl.truststore.certificates", Medium).per_broker().honoured().doc("The trusted authorities as PEM text."),
    unset_string("ssl.truststore.location", Medium)
        .per_broker()
        .honoured()
        .doc("The PEM, PKCS12 or JKS file with the trusted authorities. Reloaded when it changes."),
    password("ssl.truststore.password", Medium).per_broker().honoured().doc("The password of the trust store."),
    string("ssl.truststore.type", "JKS", Medium)
        .per_broker()
        .honoured()
        .doc("JKS, JCEKS, PKCS12 or PEM. The file's content decides."),
    unset_string("super.users", Low)
        .honoured()
        .doc("The principals that ACLs do not restrict, separated by semicolons."),
    string("vltava.console.https.listener", "", Medium)
        .honoured()
        .doc("Where the console is served over HTTPS, as host:port. It then leaves vltava.http.listener."),
    unset_list("vltava.node.listener.names", Low)
        .honoured()
        .doc("More listeners that serve other nodes, for moving them to a new one. The first is the one in use."),
    unset_string("vltava.node.principals", Medium)
        .honoured()
        .doc("The principals of the other nodes, separated by semicolons. Defaults to super.users."),
    int("vltava.sasl.login.timeout.ms", "30000", Low)
        .at_least(1)
        .honoured()
        .doc("A connection that has not logged in after this long is closed."),
    boolean("vltava.sasl.oauthbearer.allow.unsigned.tokens", "false", Low)
        .honoured()
        .doc("Accepts unsigned OAUTHBEARER tokens, with which anyone can claim any name. For development only."),
    password("vltava.scram.initial.users", Medium)
        .honoured()
        .doc("SCRAM users that the cluster stores once, each as `SCRAM-SHA-256=[name=alice,password=secret]`."),
];
