//! `vltava store`.

use clap::Subcommand;
use serde_json::json;
use vltava_admin::tiering;

use super::report::Report;
use super::{Common, Outcome};
use crate::console::Console;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Continue in a new directory, and copy the history there. The old directory keeps all its records.
    Fork(Common),
    /// Become the directory's only writer, instead of another cluster from the same disks. Stop or fork that cluster first.
    Adopt {
        /// Delete the records that only the other cluster has uploaded, after the grace period.
        #[arg(long)]
        discard_uploads: bool,
        #[command(flatten)]
        common: Common,
    },
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    let (directory, common) = match command {
        Command::Fork(common) => (tiering::fork(common.admin(console).await?).await?, common),
        Command::Adopt { discard_uploads, common } => {
            (tiering::adopt(common.admin(console).await?, discard_uploads).await?, common)
        }
    };
    let mut report = Report::new(&["directory"]);
    report.push(vec![json!(directory)]);
    common.show(&report, console)
}
