//! Whether every listener encrypts and authenticates, ACLs apply, and the data is closed to other users of the hosts.

use std::collections::{BTreeMap, BTreeSet};

use super::{Item, named_nodes, node_ids, or_pass, setups};
use crate::failures::some_of;
use crate::health::facts::Facts;
use crate::health::finding::shell_words;
use crate::setup::{Listener, Setup};

const MIGRATE: &str = "see docs/operate/security/nodes.md#securing-a-running-cluster.";

pub fn items(facts: &Facts) -> Vec<Item> {
    let (setups, mut items) = setups(facts, node_ids(facts));
    let mut on_listeners = |fails: fn(&Listener) -> bool, problem: &str, fix: &str| {
        let failing = setups.values().flat_map(|setup| exposed(setup)).filter(|it| fails(it));
        let names = BTreeSet::from_iter(failing.map(|it| &it.name));
        if !names.is_empty() {
            items.push(Item::warning(format!("{problem}: {}", some_of(names)), format!("{fix}; {MIGRATE}")));
        }
    };
    on_listeners(|it| !it.is_encrypted, "listeners without TLS", "Replace them with SSL or SASL_SSL listeners");
    on_listeners(|it| !it.authenticates, "listeners that admit anyone", "Use SASL, or ssl.client.auth=required");
    let mut on_nodes = |fails: fn(&Setup) -> bool, problem: &str, fix: &str| {
        let ids = Vec::from_iter(setups.iter().filter(|(_, setup)| fails(setup)).map(|(id, _)| *id));
        if !ids.is_empty() {
            items.push(Item::warning(format!("{problem} on {}", named_nodes(&ids)), fix));
        }
    };
    on_nodes(
        |it| !it.has_authorizer,
        "ACLs are off, so every client may do everything",
        "Give the clients logins and yourself a super user, and then turn them on; see docs/operate/security/acls.md.",
    );
    on_nodes(
        |it| it.has_authorizer && it.allows_everyone,
        "every client may use a resource without ACLs",
        "Add the clients' ACLs. Then remove allow.everyone.if.no.acl.found, and restart the nodes one at a time.",
    );
    on_nodes(
        |it| it.has_plain_console,
        "the console takes passwords without TLS",
        "Set vltava.console.https.listener; see docs/operate/security/tls.md#the-console.",
    );
    items.extend(open_directories(&setups));
    or_pass(items, "the listeners use TLS and authenticate, and ACLs apply")
}

fn open_directories(setups: &BTreeMap<i32, &Setup>) -> Vec<Item> {
    let mut nodes_by_paths: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for (id, setup) in setups.iter().filter(|(_, setup)| !setup.open_directories.is_empty()) {
        nodes_by_paths.entry(&setup.open_directories).or_default().push(*id);
    }
    let items = nodes_by_paths.into_iter().map(|(paths, ids)| {
        let paths = shell_words(&Vec::from_iter(paths.iter().cloned()));
        let fix = format!(
            "Run `chmod o-rwx {paths}` there, after adding any backup user to the group. Under systemd, also install \
             this release's unit, or the next start undoes that; see docs/operate/security/nodes.md#files-on-the-host."
        );
        Item::warning(format!("other users of its host can read the data of {}", named_nodes(&ids)), fix)
    });
    items.collect()
}

/// A loopback listener beside others is for the node's own machine. If all are, a proxy may expose them.
fn exposed(setup: &Setup) -> impl Iterator<Item = &Listener> {
    let are_all_loopback = setup.listeners.iter().all(|it| it.is_loopback);
    setup.listeners.iter().filter(move |it| are_all_loopback || !it.is_loopback)
}
