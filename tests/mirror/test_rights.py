"""Applications on both clusters keep their rights."""

import json
import re

import pytest
from mirroring import PROMOTE, commit, create, follow, run

AUTHORIZER = {"authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
              "super_users": "User:ANONYMOUS"}


def may(cluster, right):
    return json.loads(run(cluster, f"acls explain {right}", None).stdout)[0]["decision"] == "allowed"


def test_the_acls_of_some_topics_leave_other_groups_and_the_cluster_alone(start):
    source, target = (start(**AUTHORIZER, allow_everyone_if_no_acl_found="true") for _ in range(2))
    create(source, "clicks")
    commit(source, "reports", "clicks", 0)
    run(source, "acls allow analyst read --topic clicks --group '*'")
    run(source, "acls allow analyst write --transactional-id '*'")
    run(source, "acls allow analyst all --cluster")
    run(target, "acls allow ops all --cluster")
    said = run(target, f"mirror create m --source {source.bootstrap} --topics clicks --acls").stderr
    assert "the ACLs of User:analyst on the cluster are not copied" in said
    for right in ["shop read --group billing", "shop write --transactional-id till", "analyst read --group reports"]:
        assert may(target, right)
    for right in ["analyst alter --cluster", "shop read --group reports", "shop read --topic clicks"]:
        assert not may(target, right)


@pytest.mark.long
def test_a_promotion_without_acls_needs_the_same_rights_or_the_flag(start):
    source, target = start(**AUTHORIZER), start(**AUTHORIZER)
    for topic in ["clicks", "orders"]:
        create(source, topic)
        run(source, f"acls allow analyst read --topic {topic}")
    run(source, "quotas set --user analyst producer_byte_rate=1000")
    follow(source, target)
    said = run(target, "mirror verify m").stderr
    assert "carried only with --acls" in said and "quotas (analyst)" in said
    assert "--leave-behind acls" in run(target, PROMOTE, 1).stderr
    run(target, f"{PROMOTE} --topics clicks --leave-behind acls")
    run(target, "acls allow analyst read --topic '*'")
    run(target, PROMOTE)


@pytest.mark.long
def test_failback_replaces_the_rights_that_were_revoked_meanwhile(start):
    old, new = start(**AUTHORIZER), start(**AUTHORIZER)
    create(old, "orders")
    run(old, "acls allow eve read --topic orders")
    for user in ["eve", "bob"]:
        run(old, f"quotas set --user {user} producer_byte_rate=1000")
    follow(old, new, "--acls --quotas")
    assert "the source lacks" not in run(new, PROMOTE).stderr
    run(new, "mirror delete m")
    run(new, "acls delete --principal eve --operation read --topic orders")
    run(new, "quotas set --user eve producer_byte_rate=9000")
    run(new, "quotas unset --user bob")
    run(old, "topics delete orders")
    run(old, "acls allow ops all --cluster")
    follow(new, old, "--acls --quotas")
    warnings = run(old, "mirror verify m").stderr
    assert re.search(r"mirror replace-rights m`: ACL .*User:eve.*quotas of bob, quotas of eve", warnings), warnings
    assert "only with --quotas" not in warnings
    results = [row["result"] for row in json.loads(run(old, "mirror replace-rights m --dry-run").stdout)]
    assert results == ["to replace"] * 3 + ["kept, because this cluster may need it"]
    assert may(old, "eve read --topic orders")
    run(old, "mirror replace-rights m")
    warnings = run(old, PROMOTE).stderr
    assert "replace-rights" not in warnings and "User:ops" in warnings
    assert not may(old, "eve read --topic orders") and may(old, "ops alter --cluster")
    assert run(old, "quotas list").stdout == run(new, "quotas list").stdout


@pytest.mark.long
def test_replacing_rights_leaves_those_of_the_own_applications(start):
    source, target = start(**AUTHORIZER), start(**AUTHORIZER)
    create(source, "orders")
    create(target, "own")
    for right in ["eve read --topic orders", "shop read --topic own --group shop", "audit read --topic '*'"]:
        run(target, f"acls allow {right}")
    run(target, "quotas set --user shop producer_byte_rate=1000")
    follow(source, target, "--acls --quotas")
    (replaced,) = (it for it in json.loads(run(target, "mirror replace-rights m").stdout) if it["result"] == "replaced")
    assert "User:eve" in replaced["right"] and "shop" in run(target, "quotas list").stdout
    assert all(may(target, it) for it in ["shop read --topic own", "shop read --group shop", "audit read --topic own"])
