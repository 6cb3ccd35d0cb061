# The project's tasks. Anything longer than a line lives in xtask.

# List the tasks.
default:
    @just --list

# Check format and lints; changes no file.
check:
    cargo xtask check

# Run what CI runs, or only the suites named.
test *suites:
    cargo xtask test {{suites}}

# Run the long suites: old client versions, more simulator seeds, more chaos.
test-long:
    cargo xtask test --long

# Run whole clusters on a simulated clock, network and disk.
sim *arguments:
    cargo xtask sim {{arguments}}

# Run real brokers and real clients under faults, and check what the clients saw.
chaos *arguments:
    cargo xtask chaos {{arguments}}

# Compare with Apache Kafka at length: every version, three brokers, twenty sequences.
differential *arguments:
    cargo xtask differential --all-versions --three-brokers --sequences 20 {{arguments}}

# Check the libraries' public API against the last release. Needs cargo-semver-checks.
compatibility:
    cargo xtask compatibility

# Roll three brokers from the last release to this checkout and back, under load.
rolling-upgrade *old_binary:
    cargo xtask rolling-upgrade {{old_binary}}

# Measure one broker and three replicated brokers beside Apache Kafka's.
bench-cluster *arguments:
    cargo xtask bench-cluster {{arguments}}

# Measure the longest write pause under each fault, beside Apache Kafka's. Needs root.
bench-faults *arguments:
    cargo xtask bench-faults {{arguments}}

# Measure the latency in one log directory while the disk of another is stalled. Needs root.
bench-stalled-directory *arguments:
    cargo xtask bench-stalled-directory {{arguments}}

# Measure how twelve brokers even out skewed partitions under load.
bench-balancer *arguments:
    cargo xtask bench-balancer {{arguments}}

# Measure Connect's file pipeline beside Apache Kafka's.
bench-connect *arguments:
    cargo xtask bench-connect {{arguments}}

# Measure change capture beside Debezium's.
bench-change-capture *arguments:
    cargo xtask bench-change-capture {{arguments}}

# Measure a mirror beside MirrorMaker 2.
bench-mirror *arguments:
    cargo xtask bench-mirror {{arguments}}

# Measure transactions beside Apache Kafka's.
bench-transactions *arguments:
    cargo xtask bench-transactions {{arguments}}

# Measure share groups beside Apache Kafka's.
bench-queues *arguments:
    cargo xtask bench-queues {{arguments}}

# Measure tiered storage on SeaweedFS.
bench-tiered *arguments:
    cargo xtask bench-tiered {{arguments}}

# Measure throughput with TLS, beside plaintext and Apache Kafka's TLS.
bench-tls *arguments:
    cargo xtask bench-tls {{arguments}}

# Measure a windowed count beside Kafka Streams.
bench-streams *arguments:
    cargo xtask bench-streams {{arguments}}

# Build the release tarball in target/tarball.
dist:
    cargo xtask dist

# Measure the console's pages on a large cluster, and what an unused console costs.
bench-console *arguments:
    cargo xtask bench-console {{arguments}}

# Measure the schema registry with 10,000 schemas, and what validation costs.
bench-schemas *arguments:
    cargo xtask bench-schemas {{arguments}}

# Fuzz one target, or all of them.
fuzz *arguments:
    cargo xtask fuzz {{arguments}}

# Run the README's cluster and its quick start once.
smoke:
    cargo xtask smoke

# Build the container image without a registry.
image:
    cargo xtask image

# Run the compose files and the Testcontainers modules. Needs a Docker engine.
containers:
    cargo xtask containers

# Measure what a log costs, beside what the machine can do.
bench *arguments:
    cargo bench -p vltava-storage {{arguments}}

# Steady load on three brokers for half an hour: nothing may grow.
soak *arguments:
    cargo xtask soak {{arguments}}

# Install a Docker engine (Debian), run it for as long as the compose files are tested, and end it.
containers-here:
    deploy/image/with-docker cargo xtask containers

# Build kubectl, and have it kustomize and dry-run the Kubernetes manifests.
kubectl:
    cargo xtask kubectl

# Run the manifests and the Helm chart on a Kubernetes cluster of its own, under load. Needs root.
kubernetes *arguments:
    tests/kubernetes/run {{arguments}}

# Measure start, memory and size beside Apache Kafka's, on this machine in the same run.
beside-kafka *arguments:
    cargo xtask beside-kafka {{arguments}}

# Measure what 10,000 ACLs cost a broker.
bench-acls *arguments:
    cargo xtask bench-acls {{arguments}}

# Measure CPU time and memory for each kind of object, at a usual number and at ten times it.
bench-growth *arguments:
    cargo xtask bench-growth {{arguments}}

# Measure how closely a broker holds byte rate quotas.
bench-quotas *arguments:
    cargo xtask bench-quotas {{arguments}}

# Run three brokers on this machine until Ctrl-C.
cluster *arguments:
    cargo run --profile quick -- cluster --brokers 3 {{arguments}}

# Format the code.
format:
    cargo fmt --all

# Build the manual in target/book. Needs mdBook.
book:
    mdbook build
