"""The loads that the benchmark knows."""

from dataclasses import replace

from ..rig.load import Load

LARGE_BATCHES = Load("1mb", "1 MB batches")
SMALL_BATCHES = Load("16kib", "16 KiB batches", batch_bytes=16384)
SMALL_RECORDS = Load("100b", "100 B records, lz4", record_bytes=100, lz4=True)
THROUGHPUT = [LARGE_BATCHES, SMALL_BATCHES, SMALL_RECORDS]

RETENTION_BYTES = 128 << 20
#: Kafka can halt if it removes a segment that its background flush is still syncing.
FILE_DELETE_DELAY_MS = 8000
SUSTAINED = Load("sustained", "1 MB batches, sustained",
                 topic_configs=(("retention.bytes", RETENTION_BYTES), ("segment.bytes", RETENTION_BYTES),
                                ("file.delete.delay.ms", FILE_DELETE_DELAY_MS)))
FULL_SPEED = [*THROUGHPUT, SUSTAINED]

LOW_RATE = Load("1k", "1,000/s", rate=1000)
HIGH_RATE = Load("20k", "20,000/s", rate=20_000)
HUNDRED_PARTITIONS = Load("100p", "10,000/s, 100 partitions", rate=10_000, partitions=100)
THOUSAND_PARTITIONS = Load("1000p", "10,000/s, 1,000 partitions", rate=10_000, partitions=1000)
FIXED_RATES = [LOW_RATE, HIGH_RATE, HUNDRED_PARTITIONS, THOUSAND_PARTITIONS]

CATCH_UP = Load("catch-up", "catch-up read beside 10,000/s", rate=10_000)
LONE_RECORDS = Load("syscalls", "a lone record", rate=100)
SIGSTOP = Load("sigstop", "SIGSTOP of a leader", rate=1000)
SIGKILL = Load("sigkill", "SIGKILL of a leader", rate=1000)
MANY_PARTITIONS = Load("10000p", "10,000 partitions", partitions=10_000)

FILE_WRITES = replace(THOUSAND_PARTITIONS, name="writes")
ALLOCATIONS = Load("allocations", "heap allocations per batch")
ALLOCATING = [LONE_RECORDS, SMALL_BATCHES, THOUSAND_PARTITIONS]
FIRST_SECONDS = Load("fresh", "20,000/s on a new cluster", rate=20_000)
#: The load of each of several clients.
THREADS = Load("threads", "CPU by thread", rate=2500, partitions=16)
#: These do not apply to Kafka.
VLTAVA_ONLY = [FILE_WRITES, ALLOCATIONS, FIRST_SECONDS, THREADS]

#: Each of these gets a new cluster. The others share one.
OWN_CLUSTER = [*VLTAVA_ONLY, MANY_PARTITIONS]

#: In the order of a run. SIGKILL is the last load on the shared cluster, because a restarted JVM is cold.
ALL = [HUNDRED_PARTITIONS, HIGH_RATE, LOW_RATE, LONE_RECORDS, SMALL_BATCHES, SMALL_RECORDS, LARGE_BATCHES, CATCH_UP,
       THOUSAND_PARTITIONS, SUSTAINED, SIGSTOP, SIGKILL, *OWN_CLUSTER]
ON_ONE_BROKER = [*FULL_SPEED, *FIXED_RATES]
#: These have several rounds.
REPEATED = [*THROUGHPUT, *FIXED_RATES, CATCH_UP]
#: The rounds of each of these use one topic, so that no creation or deletion between them disturbs the latency.
SHARED_TOPIC = FIXED_RATES
#: What replaces a load that is slow to set up in the mixed part of Kafka's warm-up.
WARMED_BY = {THOUSAND_PARTITIONS: HUNDRED_PARTITIONS, SUSTAINED: LARGE_BATCHES, CATCH_UP: HIGH_RATE,
             LONE_RECORDS: LOW_RATE, SIGSTOP: LOW_RATE, SIGKILL: LOW_RATE}

#: The name under which the limits of the disk and of loopback are saved, as a system and as a load.
LIMITS = "limits"
#: The load under which that system has the slow disk's figures.
SLOW_DISK = "slow-disk"
