//! Secured listeners, and the listeners between nodes.

use expect_test::{Expect, expect};

use super::read;

/// Prints the node listeners, and the warnings or errors.
fn check(properties: &str, expected: Expect) {
    let lines = match read(properties) {
        Err(error) => error.problems.iter().map(|problem| format!("error: {problem}")).collect(),
        Ok(read) => {
            let mut lines = vec![format!("peer {}", read.config.peer.name)];
            for listener in read.config.node_listeners() {
                let port = listener.bind.map(|bind| bind.port);
                lines.push(format!("{} {} {port:?}", listener.name, listener.security_protocol.name()));
            }
            lines.extend(read.warnings.iter().map(|warning| format!("warning: {warning}")));
            lines
        }
    };
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn a_broker_reaches_the_voters_with_the_controller_listeners_protocol() {
    check(
        "listeners=SASL_SSL://a:1
         controller.quorum.voters=9@c:9093
         controller.listener.names=CONTROLLER
         listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SSL",
        expect![[r#"
            peer SASL_SSL
            CONTROLLER SSL None
            SASL_SSL SASL_SSL Some(1)"#]],
    );
}

#[test]
fn open_node_listeners_of_a_secured_cluster_are_reported() {
    let cluster = "listeners=SASL_SSL://a:1,C://a:2\ncontroller.listener.names=C";
    check(
        cluster,
        expect![[r#"
        peer C
        C PLAINTEXT Some(2)
        warning: traffic between nodes is not secured: listener C is PLAINTEXT, so anyone who can connect to a:2 can act as a node: delete topics, join as a broker, and change users and ACLs. Make it SASL_SSL, or SSL with client certificates"#]],
    );
    let over_tls = format!("{cluster}\nlistener.security.protocol.map=SASL_SSL:SASL_SSL,C:SSL");
    check(
        &over_tls,
        expect![[r#"
        peer C
        C SSL Some(2)
        warning: traffic between nodes is not authenticated: listener C asks for no client certificate, so anyone who can connect to a:2 can act as a node: delete topics, join as a broker, and change users and ACLs. Set listener.name.c.ssl.client.auth=required"#]],
    );
    check(
        &format!("{over_tls}\nlistener.name.C.ssl.client.auth=required"),
        expect![[r#"
        peer C
        C SSL Some(2)"#]],
    );
}

#[test]
fn nodes_cannot_share_a_client_listener_without_authentication() {
    check(
        "listeners=SSL://a:1",
        expect![[r#"
        peer SSL
        SSL SSL Some(1)"#]],
    );
    check(
        "listeners=SSL://a:1\ncontroller.quorum.voters=1@a:1,2@b:1",
        expect![
            "error: other nodes would share listener SSL with clients, but it asks for no client certificate and cannot tell them apart: set listener.name.ssl.ssl.client.auth=required, use SASL, or add a controller listener to listeners"
        ],
    );
}

#[test]
fn nodes_can_move_from_a_client_listener_to_a_controller_listener() {
    check(
        "listeners=PLAINTEXT://a:1,C://a:2
         controller.listener.names=C
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SASL_SSL
         controller.quorum.voters=1@a:1,2@b:1
         vltava.node.listener.names=plaintext,C",
        expect![[r#"
            peer PLAINTEXT
            PLAINTEXT PLAINTEXT Some(1)
            C SASL_SSL Some(2)
            warning: traffic between nodes is not secured: listener PLAINTEXT is PLAINTEXT, so anyone who can connect to a:1 can act as a node: read and write all records, and change users and ACLs. Make it SASL_SSL, or SSL with client certificates"#]],
    );
    check(
        "vltava.node.listener.names=C",
        expect!["error: vltava.node.listener.names has C, which listeners does not have"],
    );
}

#[test]
fn mistakes_in_security_settings_are_named() {
    check(
        "listener.name.sasl.ssl.ssl.client.auth=required",
        expect![[r#"
        peer PLAINTEXT
        PLAINTEXT PLAINTEXT Some(9092)
        warning: listener.name.sasl.ssl.ssl.client.auth has no effect: this node has no listener SASL"#]],
    );
    check(
        "listener.name.plaintext.ssl.client.auth=yes\nsuper.users=User:a;b
         authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        expect![[r#"
        error: Invalid value yes for configuration listener.name.plaintext.ssl.client.auth: String must be one of: required, requested, none
        error: super.users has "b"; it is written User:name;User:name"#]],
    );
}

#[test]
fn the_list_of_nodes_replaces_the_super_users() {
    let principals = |properties| read(properties).unwrap().config.node_principals();
    assert_eq!(principals("super.users=User:CN=a,O=b; User:c;"), ["User:CN=a,O=b", "User:c"]);
    assert_eq!(principals("super.users=User:admin\nvltava.node.principals=User:n"), ["User:n"]);
}

/// A row for each inter-broker listener, and a column for each controller listener. `-` means that the latter serves records.
#[test]
fn records_leave_a_controller_listener_that_protects_less() {
    const KINDS: [&str; 5] = ["PLAINTEXT", "SSL", "SSL required", "SASL_PLAINTEXT", "SASL_SSL"];
    let cell = |inter_broker: &'static str, controller: &'static str| {
        let split = |kind: &'static str| kind.split_once(' ').unwrap_or((kind, "none"));
        let (broker_protocol, broker_auth) = split(inter_broker);
        let (controller_protocol, controller_auth) = split(controller);
        let properties = format!(
            "listeners=B://a:1,C://a:2
             controller.listener.names=C
             listener.security.protocol.map=B:{broker_protocol},C:{controller_protocol}
             listener.name.b.ssl.client.auth={broker_auth}
             listener.name.c.ssl.client.auth={controller_auth}"
        );
        let config = read(&properties).unwrap().config;
        let protocol = config.record_protocol();
        assert_eq!(config.is_too_weak_for_records("C", config.peer.security_protocol), protocol.is_some());
        protocol.map_or("-", |protocol| protocol.name())
    };
    let line = |first: &str, cells: [&str; 5]| {
        format!("{first:16}{}", cells.map(|cell| format!("{cell:16}")).concat().trim_end())
    };
    let rows = KINDS.map(|inter_broker| line(inter_broker, KINDS.map(|controller| cell(inter_broker, controller))));
    expect![[r#"
        between brokers PLAINTEXT       SSL             SSL required    SASL_PLAINTEXT  SASL_SSL
        PLAINTEXT       -               -               -               -               -
        SSL             SSL             -               -               SSL             -
        SSL required    SSL             SSL             -               SSL             -
        SASL_PLAINTEXT  SASL_PLAINTEXT  SASL_SSL        -               -               -
        SASL_SSL        SASL_SSL        SASL_SSL        -               SASL_SSL        -"#]]
    .assert_eq(&format!("{}\n{}", line("between brokers", KINDS), rows.join("\n")));
}
