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
def test_failback_names_the_rights_that_were_revoked_meanwhile(start):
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
    follow(new, old, "--acls --quotas")
    warnings = run(old, "mirror verify m").stderr
    assert re.search(r"ACLs that the source lacks stay.*User:eve", warnings), warnings
    assert "stay in effect here: bob" in warnings and "quotas of eve are not copied" in warnings
    assert "only with --quotas" not in warnings
    run(old, "acls delete --principal eve --operation read --topic orders")
    for user in ["eve", "bob"]:
        run(old, f"quotas unset --user {user}")
    assert "the source lacks" not in run(old, PROMOTE).stderr
    assert not may(old, "eve read --topic orders")
    assert run(old, "quotas list").stdout == run(new, "quotas list").stdout
