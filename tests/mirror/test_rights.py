"""Applications on both clusters keep their rights."""

import json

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
