# The project's tasks. Anything longer than a line lives in xtask.

# List the tasks.
default:
    @just --list

# Check format and lints; changes no file.
check:
    cargo xtask check

# Run what .ci/run runs, or only the suites named; `-k TEXT` selects their tests by name.
[positional-arguments]
test *suites:
    cargo xtask test "$@"

# Run every other suite, or resume doing so; `--list` shows the commit on which each last passed.
test-long *options:
    cargo xtask test --long {{options}}

# Run whole clusters on a simulated clock, network and disk.
sim *arguments:
    cargo xtask sim {{arguments}}

# Run real brokers and real clients under faults, and check what the clients saw.
chaos *arguments:
    cargo xtask chaos {{arguments}}

# Compare with Apache Kafka at length: every version, three brokers, twenty sequences.
differential *arguments:
    cargo xtask differential --all-versions --with-long --sequences 20 --steps 150 {{arguments}}

# Check the libraries' public API against the last release.
compatibility:
    cargo xtask compatibility

# Roll three brokers from the last release to this checkout and back, under load.
rolling-upgrade *old_binary:
    cargo xtask rolling-upgrade {{old_binary}}

# Run a benchmark; `just bench --help` lists their names.
bench name="storage" *arguments="":
    cargo xtask bench {{name}} {{arguments}}

# Build the tarball, the packages for tests, the images and their checksums in target/artifacts.
release *options:
    cargo xtask release {{options}}

# Build the release tarball in target/tarball.
dist:
    cargo xtask dist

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

# Install a Docker engine (Debian), run it for as long as the compose files are tested, and end it.
containers-here:
    cargo xtask test containers

# Have kubectl kustomize and dry-run the Kubernetes manifests.
kubectl:
    cargo xtask kubectl

# Run the manifests and the Helm chart on a Kubernetes cluster of its own, under load. Needs root.
kubernetes *arguments:
    tests/kubernetes/run {{arguments}}

# Run three brokers on this machine until Ctrl-C.
cluster *arguments:
    cargo run --profile quick -- cluster --brokers 3 {{arguments}}

# Format the code.
format:
    cargo fmt --all

# Build the manual in target/book. Needs mdBook.
book:
    mdbook build
