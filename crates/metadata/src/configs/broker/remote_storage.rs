//! The broker configs of tiered storage (KIP-405).

use crate::configs::define::Importance::{Low, Medium};
use crate::configs::define::{ConfigDef, boolean, int, list, long, password, string, unset_string};

pub(super) const TABLE: &[ConfigDef] = &[
    boolean("follower.fetch.last.tiered.offset.enable", "false", Medium).cluster_wide().honoured().doc(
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
    boolean("vltava.backup.enable", "false", Medium)
        .cluster_wide()
        .honoured()
        .doc("Keeps a backup of the whole cluster in the object store."),
    long("vltava.backup.interval.ms", "900000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The time between backup points."),
    long("vltava.backup.max.pause.ms", "3000", Low)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("The longest that commits of transactions wait for a backup point. After that the point is abandoned."),
    boolean("vltava.backup.users.enable", "false", Medium)
        .cluster_wide()
        .honoured()
        .doc("Whether backups include SCRAM credentials."),
    password("vltava.remote.storage.access.key.id", Medium).honoured().doc("The access key id for an s3:// URL."),
    password("vltava.remote.storage.azure.account.key", Medium)
        .honoured()
        .doc("The storage account's key for an az:// URL."),
    unset_string("vltava.remote.storage.azure.account.name", Medium)
        .honoured()
        .doc("The storage account for an az:// URL."),
    password("vltava.remote.storage.azure.sas.token", Medium)
        .honoured()
        .doc("A shared access signature for an az:// URL, instead of the account's key."),
    boolean("vltava.remote.storage.bulk.delete.enable", "true", Low)
        .honoured()
        .doc("Whether the S3 server has DeleteObjects. Otherwise each object is deleted by its own request."),
    long("vltava.remote.storage.cache.bytes", "134217728", Medium)
        .at_least(16 << 20)
        .honoured()
        .doc("The memory for downloaded records."),
    string("vltava.remote.storage.checksum.algorithm", "none", Low)
        .one_of(&["none", "SHA256", "CRC64NVME"])
        .honoured()
        .doc("The checksum that is sent with each upload to S3. Object Lock requires one."),
    long("vltava.remote.storage.deletion.grace.ms", "604800000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How long the objects of deleted records and topics stay in the object store."),
    unset_string("vltava.remote.storage.endpoint", Medium)
        .honoured()
        .doc("The URL of a server other than the cloud's public one."),
    password("vltava.remote.storage.gcs.service.account.key", Medium)
        .honoured()
        .doc("The JSON key of a service account for a gs:// URL."),
    boolean("vltava.remote.storage.instance.credentials.enable", "false", Medium)
        .honoured()
        .doc("Whether to use the credentials of the machine or pod instead of a key."),
    long("vltava.remote.storage.merge.interval.ms", "86400000", Low)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The small segments that a partition uploads within this time are merged. 0 disables merges."),
    list("vltava.remote.storage.proxy.excludes", "", Low)
        .honoured()
        .doc("The hosts and domains that are reached without the proxy."),
    password("vltava.remote.storage.proxy.url", Low)
        .honoured()
        .doc("The HTTP proxy for the object store: `http://[USER:PASSWORD@]HOST:PORT`."),
    string("vltava.remote.storage.region", "us-east-1", Medium).honoured().doc("The S3 bucket's region."),
    password("vltava.remote.storage.secret.access.key", Medium)
        .honoured()
        .doc("The secret access key for an s3:// URL."),
    password("vltava.remote.storage.session.token", Low)
        .honoured()
        .doc("The session token of a temporary access key for an s3:// URL."),
    string("vltava.remote.storage.sse.algorithm", "none", Medium)
        .one_of(&["none", "AES256", "aws:kms", "aws:kms:dsse"])
        .honoured()
        .doc("The server-side encryption that each upload to S3 asks for. With none, the bucket's default applies."),
    boolean("vltava.remote.storage.sse.bucket.key.enable", "false", Low)
        .honoured()
        .doc("Whether uploads with aws:kms ask for an S3 Bucket Key."),
    unset_string("vltava.remote.storage.sse.kms.key.id", Medium)
        .honoured()
        .doc("The id or ARN of the KMS key for uploads to S3."),
    long("vltava.remote.storage.sweep.interval.ms", "21600000", Low)
        .at_least(1)
        .honoured()
        .doc("How often the object store is searched for obsolete objects."),
    long("vltava.remote.storage.upload.interval.ms", "3600000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("Records are uploaded after this time, even if their segment is not full."),
    unset_string("vltava.remote.storage.url", Medium).honoured().doc(
        "The object store: s3://, gs:// or az://BUCKET/PREFIX, or file:///PATH of a directory that all brokers share.",
    ),
];
