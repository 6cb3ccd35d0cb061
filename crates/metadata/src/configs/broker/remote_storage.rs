//! The broker configs of tiered storage (KIP-405).

use crate::configs::define::Importance::{Low, Medium};
use crate::configs::define::{ConfigDef, boolean, int, long, password, string, unset_string};

pub(super) const TABLE: &[ConfigDef] = &[
    boolean("follower.fetch.last.tiered.offset.enable", "false", Medium).honoured().doc(
        "Whether an empty follower of this broker skips the records that are uploaded, even if they are still local.",
    ),
    long("log.local.retention.bytes", "-2", Medium)
        .at_least(-2)
        .cluster_wide()
        .honoured()
        .doc("The default of local.retention.bytes."),
    long("log.local.retention.ms", "-2", Medium)
        .at_least(-2)
        .cluster_wide()
        .honoured()
        .doc("The default of local.retention.ms."),
    long("log.remote.copy.lag.bytes", "-1", Medium)
        .at_least(-1)
        .cluster_wide()
        .honoured()
        .doc("The default of remote.copy.lag.bytes."),
    long("log.remote.copy.lag.ms", "0", Medium)
        .at_least(-1)
        .cluster_wide()
        .honoured()
        .doc("The default of remote.copy.lag.ms."),
    int("remote.fetch.max.wait.ms", "500", Medium)
        .cluster_wide()
        .at_least(1)
        .honoured()
        .doc("How long a fetch without other records waits for a download, at least."),
    long("remote.list.offsets.request.timeout.ms", "30000", Medium)
        .cluster_wide()
        .at_least(1)
        .honoured()
        .doc("How long a lookup by time waits for the object store, unless the request says."),
    long("remote.log.manager.copy.max.bytes.per.second", "9223372036854775807", Medium)
        .cluster_wide()
        .at_least(1)
        .honoured()
        .doc("How fast this broker uploads."),
    long("remote.log.manager.fetch.max.bytes.per.second", "9223372036854775807", Medium)
        .cluster_wide()
        .at_least(1)
        .honoured()
        .doc("How fast this broker downloads for consumers."),
    long("remote.log.manager.task.interval.ms", "30000", Low)
        .at_least(1)
        .honoured()
        .doc("How often this broker checks the object store, and looks for segments to upload or delete."),
    boolean("remote.log.storage.system.enable", "false", Medium)
        .honoured()
        .doc("Whether topics may use tiered storage. Set it on brokers and controllers."),
    password("vltava.remote.storage.access.key.id", Medium).honoured().doc("The access key id for an s3:// URL."),
    long("vltava.remote.storage.cache.bytes", "134217728", Medium)
        .at_least(16 << 20)
        .honoured()
        .doc("The memory for downloaded records."),
    long("vltava.remote.storage.deletion.grace.ms", "604800000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How long the objects of deleted records and topics stay in the object store."),
    unset_string("vltava.remote.storage.endpoint", Medium)
        .honoured()
        .doc("The URL of an S3 server other than Amazon's."),
    boolean("vltava.remote.storage.instance.credentials.enable", "false", Medium)
        .honoured()
        .doc("Whether to use the credentials of the machine or pod instead of an access key."),
    long("vltava.remote.storage.merge.interval.ms", "86400000", Low)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The small segments that a partition uploads within this time are merged. 0 disables merges."),
    string("vltava.remote.storage.region", "us-east-1", Medium).honoured().doc("The bucket's region."),
    password("vltava.remote.storage.secret.access.key", Medium)
        .honoured()
        .doc("The secret access key for an s3:// URL."),
    long("vltava.remote.storage.sweep.interval.ms", "21600000", Low)
        .at_least(1)
        .honoured()
        .doc("How often the object store is searched for obsolete objects."),
    long("vltava.remote.storage.upload.interval.ms", "3600000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("Records are uploaded after this time, even if their segment is not full."),
    unset_string("vltava.remote.storage.url", Medium)
        .honoured()
        .doc("The object store: s3://BUCKET/PREFIX, or file:///PATH of a directory that all brokers share."),
];
