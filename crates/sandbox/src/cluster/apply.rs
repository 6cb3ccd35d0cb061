//! `vltava cluster --apply`.

use std::path::Path;

use anyhow::Context as _;
use vltava_cli::bootstrap::local_cluster::CLIENT_PROPERTIES;

use crate::cluster::ClusterArguments;
use vltava_server::apply::{command, run};

/// Applies the file to this cluster, whatever other cluster the environment names.
pub async fn to_cluster(file: &Path, arguments: &ClusterArguments, bootstrap: &str) -> anyhow::Result<()> {
    let mut command = command(file)?;
    command.args(["--bootstrap-server", bootstrap, "--profile="]).arg(format!("--timeout={}", arguments.start_timeout));
    command.env_remove("VLTAVA_COMMAND_CONFIG").env_remove("VLTAVA_SCHEMA_REGISTRY");
    if arguments.secure {
        command.arg("--command-config").arg(arguments.data_dir.join(CLIENT_PROPERTIES));
    }
    run(&mut command).await.with_context(|| format!("cannot apply {}", file.display()))
}
