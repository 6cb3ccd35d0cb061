use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use expect_test::{Expect, expect};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use crate::hosts::Hosts;
use crate::*;

const ALICE: Requester<'static> = Requester { principal: "User:alice", address: IpAddr::V4(Ipv4Addr::LOCALHOST) };

/// Parses `ALLOW READ orders User:alice *`. A name that ends in `+` is a prefix.
fn acl(text: &str) -> AclBinding {
    let [permission, operation, name, principal, host] = text.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{text} does not have five words");
    };
    AclBinding {
        resource_type: ResourceType::Topic,
        pattern_type: if name.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal },
        resource_name: name.trim_end_matches('+').to_owned(),
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: *Operation::ALL.iter().find(|each| each.name() == operation).unwrap(),
        permission: *Permission::ALL.iter().find(|each| each.name() == permission).unwrap(),
    }
}

fn check(authorizer: &Authorizer, acls: &[&str], asked: &[(Operation, &str)], expected: Expect) {
    let acls: AclSet = acls.iter().copied().map(acl).collect();
    let lines = asked.iter().map(|&(operation, topic)| {
        let decision = authorizer.decide(&acls, ALICE, operation, Resource::topic(topic));
        format!("{operation} {topic}: {}, {decision}\n", decision.is_allowed())
    });
    expected.assert_eq(&lines.collect::<String>());
}

#[test]
fn a_deny_wins_and_implies_nothing() {
    check(
        &Authorizer::default(),
        &["ALLOW READ orders-+ User:alice *", "DENY READ orders-eu User:* 127.0.0.0/8"],
        &[(Operation::Read, "orders-us"), (Operation::Read, "orders-eu"), (Operation::Describe, "orders-eu")],
        expect![[r#"
            READ orders-us: true, the ACL ALLOW READ on TOPIC:PREFIXED:orders- for User:alice from *
            READ orders-eu: false, the ACL DENY READ on TOPIC:LITERAL:orders-eu for User:* from 127.0.0.0/8
            DESCRIBE orders-eu: true, the ACL ALLOW READ on TOPIC:PREFIXED:orders- for User:alice from *
        "#]],
    );
}

#[test]
fn an_acl_for_anyone_ends_the_default() {
    check(
        &Authorizer { allow_everyone_if_no_acl_found: true, ..Authorizer::default() },
        &["DENY WRITE orders+ User:bob *"],
        &[(Operation::Read, "orders"), (Operation::Read, "order")],
        expect![[r#"
            READ orders: false, none of the resource's ACLs allows it
            READ order: true, the resource has no ACLs, and allow.everyone.if.no.acl.found is true
        "#]],
    );
}

#[test]
fn no_acl_denies_a_super_user() {
    check(
        &Authorizer { super_users: [ALICE.principal.to_owned()].into(), ..Authorizer::default() },
        &["DENY ALL * User:alice *"],
        &[(Operation::Delete, "orders")],
        expect![[r#"
            DELETE orders: true, the principal is in super.users
        "#]],
    );
}

#[test]
fn authorized_operations_include_implied_ones() {
    let acls = [acl("ALLOW WRITE t User:alice *"), acl("ALLOW ALTER_CONFIGS * User:* *")].into_iter().collect();
    let bits = Authorizer::default().authorized_operations(&acls, ALICE, Resource::topic("t"));
    assert_eq!(bits, (1 << 4) | (1 << 8) | (1 << 10) | (1 << 11));
}

#[test]
fn hosts_are_compared_as_addresses() {
    for (host, address, expected) in [
        ("10.1.2.3", "10.1.2.3", true),
        ("10.1.2.3", "10.1.2.2", false),
        ("10.1.2.3", "::ffff:10.1.2.3", true),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("10.1.2.0/23", "10.1.3.255", true),
        ("10.1.2.0/23", "10.1.4.0", false),
        ("0.0.0.0/0", "255.1.1.1", true),
        ("0.0.0.0/0", "::1", false),
        ("::/0", "ffff::1", true),
        ("2001:db8::/32", "2001:db9::1", false),
        ("localhost", "127.0.0.1", false),
    ] {
        assert_eq!(Hosts::parse(host).contains(address.parse().unwrap()), expected, "{address} in {host}");
    }
}

#[test]
fn invalid_acls_get_kafkas_messages() {
    let errors = [
        AclBinding::from_codes(1, "t", 3, "User:a", "*", 3, 3),
        AclBinding::from_codes(2, "t", 2, "User:a", "*", 3, 3),
        AclBinding::from_codes(2, "t", 3, "User:a", "*", 99, 3),
        AclBinding::from_codes(4, "t", 3, "User:a", "*", 3, 3),
        AclBinding::from_codes(2, "", 4, "User:a", "*", 3, 3),
        AclBinding::from_codes(2, "t", 3, "a", "*", 3, 3),
        AclBinding::from_codes(2, "t", 3, "User:a", "10.0.0.0/33", 3, 3),
    ];
    expect![[r#"
        Invalid resourceType ANY
        Invalid patternType MATCH
        Invalid operation UNKNOWN
        The only valid name for the CLUSTER resource is kafka-cluster
        Invalid empty resource name
        Could not parse principal from `a` (no colon is present separating the principal type from the principal name)
        Invalid CIDR notation '10.0.0.0/33'
    "#]]
    .assert_eq(&errors.map(|error| format!("{}\n", error.unwrap_err())).concat());
    assert_eq!(AclBinding::from_codes(2, "t", 3, "User:a", "*", 3, 3), Ok(acl("ALLOW READ t User:a *")));
}

#[test]
fn only_match_selects_prefixes_and_the_wildcard() {
    let acls: AclSet =
        ["*", "a+", "ab", "ab+", "abc+"].into_iter().map(|name| acl(&format!("ALLOW READ {name} User:a *"))).collect();
    let count = |pattern_type, name| {
        acls.matching(&AclFilter::from_codes(1, name, pattern_type, None, None, 1, 1).unwrap()).count()
    };
    assert_eq!([1, 2, 3, 4].map(|pattern_type| count(pattern_type, Some("ab"))), [2, 4, 1, 1]);
    assert_eq!([1, 2, 3, 4].map(|pattern_type| count(pattern_type, None)), [5, 5, 2, 3]);
    assert_eq!(AclFilter::from_codes(0, None, 1, None, None, 1, 1), Err(InvalidFilter::Pattern));
    assert_eq!(AclFilter::from_codes(1, None, 1, None, None, 0, 1), Err(InvalidFilter::Entry));
}

#[test]
fn nested_names_do_not_overflow_the_stack() {
    let nested = |length| acl(&format!("ALLOW READ {} User:alice *", "a".repeat(length)));
    let mut acls: AclSet = (1..=4000).rev().map(nested).collect();
    assert!(acls.remove(&nested(4000)));
    assert_eq!(acls.iter().count(), 3999);
}

#[test]
fn removing_every_acl_frees_every_node() {
    let all = ["abc", "abd", "a+", "b", "abcd+"].map(|name| acl(&format!("ALLOW READ {name} User:a *")));
    let mut acls: AclSet = all.iter().cloned().collect();
    assert!(all.iter().all(|acl| acls.remove(acl)));
    assert_eq!(acls.patterns(ResourceType::Topic).count(), 2, "only the root's two patterns remain");
}

const OPERATIONS: &[Operation] = &[
    Operation::All,
    Operation::Read,
    Operation::Write,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

/// Short names over an alphabet with the wildcard and two characters that share their first byte.
fn any_name() -> impl Strategy<Value = String> {
    prop::collection::vec(select(&['a', 'a', 'é', 'è', '*'][..]), 1..4).prop_map(String::from_iter)
}

prop_compose! {
    fn any_acl()(
        resource_type in select(&[ResourceType::Topic, ResourceType::Topic, ResourceType::User][..]),
        pattern_type in select(PatternType::ALL),
        resource_name in any_name(),
        principal in select(&["User:alice", "User:alice", "User:alice2", "User:*", "Group:alice"][..]),
        host in select(&["*", "127.0.0.1", "127.0.0.2"][..]),
        operation in select(OPERATIONS),
        permission in select(Permission::ALL),
    ) -> AclBinding {
        let principal = principal.to_owned();
        let host = host.to_owned();
        AclBinding { resource_type, pattern_type, resource_name, principal, host, operation, permission }
    }
}

/// StandardAuthorizer's rules for [`ALICE`] and a topic, by a scan.
fn model_allows(acls: &BTreeSet<AclBinding>, default: bool, operation: Operation, name: &str) -> bool {
    let applies = |acl: &&AclBinding| match acl.pattern_type {
        PatternType::Literal => acl.resource_name == name || acl.resource_name == "*",
        PatternType::Prefixed => name.starts_with(&acl.resource_name),
    };
    let applying: Vec<_> = acls.iter().filter(|acl| acl.resource_type == ResourceType::Topic).filter(applies).collect();
    let has = |permission, operations: &[Operation]| {
        let mut own = applying.iter().filter(|acl| matches!(&*acl.principal, "User:alice" | "User:*"));
        own.any(|acl| acl.host != "127.0.0.2" && acl.permission == permission && operations.contains(&acl.operation))
    };
    let implying: &[Operation] = match operation {
        Operation::Describe => &[Operation::Read, Operation::Write],
        Operation::DescribeConfigs => &[Operation::AlterConfigs],
        _ => &[],
    };
    let named = [operation, Operation::All];
    !has(Permission::Deny, &named)
        && (has(Permission::Allow, &named) || has(Permission::Allow, implying) || (default && applying.is_empty()))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(801), failure_persistence: None, ..Default::default() })]

    #[test]
    fn the_index_agrees_with_a_scan(
        inserted in prop::collection::vec(any_acl(), 1..40),
        removed in prop::collection::vec(any::<prop::sample::Index>(), 0..30),
        names in prop::collection::vec(any_name(), 8),
        default in any::<bool>(),
    ) {
        let mut acls = AclSet::default();
        let mut model = BTreeSet::new();
        for acl in &inserted {
            prop_assert_eq!(acls.insert(acl.clone()), model.insert(acl.clone()));
        }
        let earlier = acls.clone();
        for acl in removed.iter().map(|index| index.get(&inserted)) {
            prop_assert_eq!(acls.remove(acl), model.remove(acl));
        }
        prop_assert!(inserted.iter().all(|acl| earlier.contains(acl)), "a clone is independent");
        prop_assert_eq!(acls.len(), model.len());
        prop_assert_eq!(&acls.iter().cloned().collect::<BTreeSet<_>>(), &model);
        prop_assert_eq!(&acls, &model.iter().cloned().collect::<AclSet>());

        let authorizer = Authorizer { allow_everyone_if_no_acl_found: default, ..Authorizer::default() };
        for (name, &operation) in names.iter().flat_map(|name| OPERATIONS.iter().map(move |each| (name, each))) {
            let decision = authorizer.decide(&acls, ALICE, operation, Resource::topic(name));
            prop_assert_eq!(decision.is_allowed(), model_allows(&model, default, operation, name), "{}", name);
        }

        // If any topic is writable, then so is an ACL's name, or that name with a suffix that no ACL has.
        let candidates = model.iter().flat_map(|acl| [acl.resource_name.clone(), format!("{}z", acl.resource_name)]);
        let writable = candidates.chain(["z".to_owned()]).any(|name| model_allows(&model, default, Operation::Write, &name));
        prop_assert_eq!(authorizer.allows_any(&acls, ALICE, Operation::Write, ResourceType::Topic), writable);
    }
}
