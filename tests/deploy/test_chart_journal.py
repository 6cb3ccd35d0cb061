"""The Helm chart's second claim, for the journal, and when claims are deleted."""

from test_chart_workers import helm, render


def test_the_journal_gets_a_claim_a_mount_and_its_setting():
    rendered = render({"storage": {"className": "fast", "journalSize": "1Gi"}})
    spec = rendered["StatefulSet/vltava"]["spec"]
    claim = spec["volumeClaimTemplates"][1]
    assert (claim["spec"]["storageClassName"], claim["spec"]["resources"]["requests"]["storage"]) == ("fast", "1Gi")
    mounts = {mount["name"]: mount["mountPath"] for mount in spec["template"]["spec"]["containers"][0]["volumeMounts"]}
    setting = f"vltava.journal.dir={mounts[claim['metadata']['name']]}"
    assert setting in rendered["ConfigMap/vltava"]["data"]["server.properties"].splitlines()


def test_there_is_none_by_default_and_half_a_setup_is_refused():
    rendered = render({})
    assert "journal" not in str([rendered["StatefulSet/vltava"], rendered["ConfigMap/vltava"]])
    assert "needs storage.journalSize" in helm({"storage": {"journalClassName": "fast"}}).stderr
    assert "is set by the chart" in helm({"config": {"vltava.journal.dir": "/tmp"}}).stderr


def test_claims_can_be_deleted_with_the_cluster_but_never_by_a_scale_in():
    spec = render({"storage": {"deleteClaims": True}})["StatefulSet/vltava"]["spec"]
    assert spec["persistentVolumeClaimRetentionPolicy"] == {"whenDeleted": "Delete", "whenScaled": "Retain"}
