//! `vltava mirror`: copies another cluster into this one.

mod promote;
mod settings;
mod status;
mod verify;

use clap::{Args, Subcommand};
use vltava_admin::mirrors::MirrorAdmin;

use super::{Common, Listing, Outcome};
use crate::console::Console;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start to copy topics, their configs and their groups' offsets. The source is only read.
    Create(settings::Create),
    /// List the mirrors.
    List(Listing),
    /// Show how far behind each topic is. Fails if there is no topic, or if anything but a pause hinders the copying.
    #[command(visible_alias = "describe")]
    Status(status::Arguments),
    /// Compare the committed records by checksum, compare the groups, and name what is left behind.
    Verify(verify::Arguments),
    /// Make the topics writable, once the source receives no writes and everything is copied.
    Promote(promote::Arguments),
    /// Before a failback: delete the ACLs and quotas that the source lacks, and take its values for the others.
    ReplaceRights {
        #[command(flatten)]
        mirror: Named,
        /// Only list them.
        #[arg(long)]
        dry_run: bool,
    },
    /// Change the throttle, the topics, or the source's address or credentials.
    Update(settings::Update),
    /// Suspend copying.
    Pause(Named),
    /// Continue copying, and try stopped partitions again.
    Resume(Named),
    /// Remove a mirror whose topics are all promoted or deleted.
    Delete(Named),
}

#[derive(Debug, Args)]
pub struct Named {
    /// The mirror's name.
    name: String,
    #[command(flatten)]
    common: Common,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::Create(arguments) => settings::create(arguments, console).await,
        Command::List(common) => status::list(&common, console).await,
        Command::Status(arguments) => status::run(arguments, console).await,
        Command::Verify(arguments) => verify::run(arguments, console).await,
        Command::Promote(arguments) => promote::run(arguments, console).await,
        Command::Update(arguments) => settings::update(arguments, console).await,
        Command::ReplaceRights { mirror, dry_run } => {
            let mut report = super::report::Report::new(&["right", "result"]);
            for (name, is_replaced) in mirror.admin(console).await?.replace_rights(dry_run).await? {
                let result = match (is_replaced, dry_run) {
                    (false, _) => "kept, because this cluster may need it",
                    (true, true) => "to replace",
                    (true, false) => "replaced",
                };
                report.push(vec![name.into(), result.into()]);
            }
            mirror.common.show(&report, console)
        }
        Command::Pause(mirror) => {
            mirror.admin(console).await?.pause().await?;
            mirror.report("paused", console)
        }
        Command::Resume(mirror) => {
            mirror.admin(console).await?.resume().await?;
            mirror.report("resumed", console)
        }
        Command::Delete(mirror) => {
            mirror.admin(console).await?.delete().await?;
            mirror.report("deleted", console)
        }
    }
}

impl Named {
    async fn admin(&self, console: &mut Console<'_>) -> anyhow::Result<MirrorAdmin> {
        Ok(MirrorAdmin::new(self.common.admin(console).await?, &self.name))
    }

    fn report(&self, result: &str, console: &mut Console<'_>) -> Outcome {
        let mut report = super::report::Report::new(&["mirror", "result"]);
        report.push(vec![self.name.as_str().into(), result.into()]);
        self.common.show(&report, console)
    }
}
