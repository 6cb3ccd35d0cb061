//! Makes mirrored topics writable.
//!
//! [`prepare`] waits and reports, and changes nothing that mirroring would not. [`Plan::complete`] freezes the topics,
//! checks everything again, and promotes them in one metadata entry. If it is interrupted, the topics stay read-only,
//! and a second promotion takes over.

mod checks;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_host::random;

use crate::inventory::{Kind, SCHEMAS_TOPIC};
use crate::mirrors::client::Stall;
use crate::mirrors::messages::{Action, CopiedOffsets, Phase, Survey};
use crate::mirrors::omissions::{self, Omission};
use crate::mirrors::status::{MirrorStatus, PartitionStatus};
use crate::mirrors::{Failure, MirrorAdmin, TopicPattern};
use crate::rpc::POLL_INTERVAL;

/// How long a forced promotion waits for the source.
const FORCED_SOURCE_TIMEOUT: Duration = Duration::from_secs(5);

const OWN_REGISTRY: &str = "this cluster's registry may give the source's last ids to other schemas; restart the producers, which \
    cache ids, before they write here";

/// The default of [`Options::max_stall`].
pub const DEFAULT_MAX_STALL_SECONDS: u32 = 120;

#[derive(Clone, Debug)]
pub struct Options {
    /// A [`TopicPattern`]. Without one, all topics are promoted and the mirror ends.
    pub topics: Option<String>,
    pub is_forced: bool,
    /// How long the source must receive no write.
    pub quiet_period: Duration,
    /// How long to wait without progress.
    pub max_stall: Duration,
    /// The kinds of state that applications may miss, besides those in the mirror's settings.
    pub leaves_behind: BTreeSet<Kind>,
}

/// A promotion that is ready.
#[derive(Debug)]
pub struct Plan {
    pub topics: BTreeSet<String>,
    /// What the administrator should know before confirming.
    pub warnings: BTreeSet<String>,
    /// The warnings of a forced promotion that are not about its partitions.
    cautions: BTreeSet<String>,
    options: Options,
    /// `None` if the promotion is forced and the source is gone.
    survey: Option<Survey>,
}

/// A completed promotion.
#[derive(Debug, Default)]
pub struct Promoted {
    /// The partitions when copying ended, before any transaction was aborted.
    pub partitions: Vec<PartitionStatus>,
    /// The groups whose offsets were copied a last time.
    pub groups: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
}

/// Waits until the topics can be promoted. Calls `on_wait` with what it is waiting for. `None` if the whole
/// mirror is already promoted.
pub async fn prepare(
    admin: &mut MirrorAdmin,
    options: Options,
    on_wait: &mut (impl FnMut(&str) + ?Sized),
) -> Result<Option<Plan>, Failure> {
    let status = admin.status().await?;
    let mut plan =
        Plan { topics: BTreeSet::new(), warnings: BTreeSet::new(), cautions: BTreeSet::new(), options, survey: None };
    if status.is_finished {
        return Ok(None);
    }
    if plan.options.is_forced {
        plan.survey = timeout(FORCED_SOURCE_TIMEOUT, admin.survey(plan.pattern())).await.ok().and_then(Result::ok);
        if let Some(survey) = &mut plan.survey {
            let inventory = admin.inventory(plan.options.topics.as_deref().unwrap_or(TopicPattern::ALL));
            if let Ok(Ok(inventory)) = timeout(FORCED_SOURCE_TIMEOUT, inventory).await {
                survey.omissions = inventory.omissions;
                plan.cautions.extend(inventory.warnings);
            }
        }
        let partitions = plan.select(admin.status().await?)?;
        if !status.topics.contains_key(SCHEMAS_TOPIC) && has_registry(admin).await {
            plan.cautions.insert(OWN_REGISTRY.to_owned());
        }
        plan.warnings = &checks::losses(&partitions, plan.survey.as_ref()) | &plan.cautions;
        return Ok(Some(plan));
    }
    if status.is_paused {
        return Err(Failure::new(format!("the mirror is paused; run `vltava mirror resume {}`", admin.name)));
    }
    plan.options.leaves_behind.extend(status.leaves_behind);
    let survey = plan.survey(admin).await?;
    let before = admin.offset_checksums(plan.pattern()).await?;
    plan.wait_until_copied(admin, survey, on_wait).await?;
    let inventory = admin.inventory(plan.pattern()).await?;
    plan.warnings = plan.accept(admin.copy_offsets(&plan.topics, false).await?, inventory.omissions)?.warnings;
    for (group, checksum) in admin.offset_checksums(plan.pattern()).await? {
        if before.get(&group) != Some(&checksum) {
            plan.warnings
                .insert(format!("group {group} has just committed on the source; later commits are not copied"));
        }
    }
    plan.warnings.extend(inventory.warnings);
    Ok(Some(plan))
}

async fn has_registry(admin: &mut MirrorAdmin) -> bool {
    crate::lookup::topic_exists(&mut admin.channel.admin, SCHEMAS_TOPIC).await.unwrap_or(false)
}

impl Plan {
    pub async fn complete(&self, admin: &mut MirrorAdmin) -> Result<Promoted, Failure> {
        let (phase, promoted) = match &self.survey {
            Some(survey) if !self.options.is_forced => {
                let phase = Phase::Frozen { attempt: random::u64().cast_signed() };
                let checked = self.freeze_and_check(admin, phase, survey).await;
                if checked.is_err() {
                    // If this fails too, the status shows that the topics are frozen.
                    let _ = self.set_phase(admin, Phase::Mirroring).await;
                }
                (phase, checked?)
            }
            _ => (Phase::Aborting, self.abort_transactions(admin).await?),
        };
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        let finishes_mirror = self.options.topics.is_none();
        for partition in &promoted.partitions {
            topics.entry(partition.topic.clone()).or_default().push(partition.high_watermark);
        }
        match admin.change(Action::Promote { topics, phase, finishes_mirror }).await {
            Ok(()) => Ok(promoted),
            Err(failure) if phase == Phase::Aborting => Err(with_losses(failure, &promoted)),
            Err(failure) => Err(failure),
        }
    }

    fn pattern(&self) -> &str {
        self.options.topics.as_deref().unwrap_or(TopicPattern::ALL)
    }

    /// Refuses what the administrator has not agreed to leave behind, and adds the rest to the warnings.
    fn accept(&self, copied: CopiedOffsets, others: BTreeSet<Omission>) -> Result<CopiedOffsets, Failure> {
        let mut copied = checks::all_groups_copied(copied)?;
        copied.omissions.extend(others);
        let checked = omissions::check(&copied.omissions, &self.options.leaves_behind);
        checked.map_err(|failure| failure.context("nothing was promoted"))?;
        copied.warnings.extend(omissions::describe(&copied.omissions));
        Ok(copied)
    }

    /// Sets the topics to promote, and returns their partitions.
    fn select(&mut self, status: MirrorStatus) -> Result<Vec<PartitionStatus>, Failure> {
        let pattern = TopicPattern::new(self.pattern())?;
        if let Some(unmatched) = pattern.unmatched(status.topics.keys().chain(status.promoted.keys())) {
            return Err(Failure::new(format!("no topic of mirror {} matches {unmatched}", status.name)));
        }
        self.topics = status.topics.into_keys().filter(|topic| pattern.matches(topic)).collect();
        Ok(status.partitions.into_iter().filter(|partition| self.topics.contains(&partition.topic)).collect())
    }

    async fn survey(&self, admin: &mut MirrorAdmin) -> Result<Survey, Failure> {
        let survey = admin.survey(self.pattern()).await.map_err(|failure| Failure {
            message: format!("{failure}\nif the source is gone for good, promote with --force"),
            ..failure
        })?;
        checks::all_followed(&survey).map(|()| survey)
    }

    async fn wait_until_copied(
        &mut self,
        admin: &mut MirrorAdmin,
        mut before: Survey,
        on_wait: &mut (impl FnMut(&str) + ?Sized),
    ) -> Result<(), Failure> {
        let mut stall = Stall::new(self.options.max_stall);
        on_wait("checking that the source receives no writes");
        loop {
            sleep(self.options.quiet_period.max(POLL_INTERVAL)).await;
            let survey = self.survey(admin).await?;
            let partitions = self.select(admin.status().await?)?;
            if partitions.iter().any(|partition| partition.phase != Phase::Mirroring) {
                self.set_phase(admin, Phase::Mirroring).await?;
            }
            let ending = checks::no_writes(&before, &survey)?;
            let Some(waiting) = checks::outstanding(&partitions, &survey)?.or(ending) else {
                self.survey = Some(survey);
                return Ok(());
            };
            on_wait(&waiting);
            let progress = partitions.iter().map(|partition| (partition.high_watermark, partition.verified_offsets));
            if stall.has_expired(progress.collect::<Vec<_>>()) {
                return Err(self.timed_out(&waiting));
            }
            before = survey;
        }
    }

    async fn freeze_and_check(
        &self,
        admin: &mut MirrorAdmin,
        phase: Phase,
        before: &Survey,
    ) -> Result<Promoted, Failure> {
        let partitions = self.enter(admin, phase).await?;
        let inventory = admin.inventory(self.pattern()).await?;
        let copied = self.accept(admin.copy_offsets(&self.topics, true).await?, inventory.omissions)?;
        checks::still_complete(&partitions, before, &self.survey(admin).await?)?;
        Ok(Promoted { partitions, groups: copied.groups, warnings: copied.warnings })
    }

    async fn abort_transactions(&self, admin: &mut MirrorAdmin) -> Result<Promoted, Failure> {
        // The controller would refuse to end the mirror, but only after the transactions are aborted.
        let mut mirrored = admin.status().await?.topics.into_keys();
        if let Some(new) = mirrored.find(|topic| self.options.topics.is_none() && !self.topics.contains(topic)) {
            return Err(Failure::new(format!(
                "nothing was promoted: the mirror has found topic {new} meanwhile; try again"
            )));
        }
        // After an interrupted attempt the topics cannot be frozen again.
        let has_begun = self.partitions(admin).await?.iter().any(|partition| partition.phase == Phase::Aborting);
        let phase = if has_begun { Phase::Aborting } else { Phase::Frozen { attempt: random::u64().cast_signed() } };
        let mut promoted = Promoted { partitions: self.enter(admin, phase).await?, ..Promoted::default() };
        promoted.warnings = &checks::losses(&promoted.partitions, self.survey.as_ref()) | &self.cautions;
        if has_begun {
            promoted
                .warnings
                .insert("an earlier attempt may have aborted transactions; the brokers' logs list them".into());
        }
        if self.survey.is_some() {
            match admin.copy_offsets(&self.topics, false).await {
                Ok(copied) => {
                    promoted.groups = copied.groups;
                    promoted.warnings.extend(omissions::describe(&copied.omissions));
                    promoted.warnings.extend(copied.warnings.into_iter().chain(copied.refusals));
                }
                Err(failure) => _ = promoted.warnings.insert(format!("groups may repeat records: {failure}")),
            }
        }
        self.enter(admin, Phase::Aborting).await.map_err(|failure| with_losses(failure, &promoted))?;
        Ok(promoted)
    }

    /// Sets the phase, and waits until every leader has carried it out.
    async fn enter(&self, admin: &mut MirrorAdmin, phase: Phase) -> Result<Vec<PartitionStatus>, Failure> {
        self.set_phase(admin, phase).await?;
        let mut stall = Stall::new(self.options.max_stall);
        loop {
            let partitions = self.partitions(admin).await?;
            match partitions.iter().find_map(|partition| checks::unsettled(partition, phase)) {
                None => return Ok(partitions),
                Some(waiting) if stall.has_expired(()) => return Err(self.timed_out(&waiting)),
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn partitions(&self, admin: &mut MirrorAdmin) -> Result<Vec<PartitionStatus>, Failure> {
        let all = admin.status().await?.partitions;
        Ok(all.into_iter().filter(|partition| self.topics.contains(&partition.topic)).collect())
    }

    async fn set_phase(&self, admin: &mut MirrorAdmin, phase: Phase) -> Result<(), Failure> {
        admin.change(Action::SetPhase { topics: self.topics.clone(), phase }).await
    }

    fn timed_out(&self, waiting: &str) -> Failure {
        let seconds = self.options.max_stall.as_secs();
        Failure::retriable(format!("nothing was promoted: no progress for {seconds} seconds (--wait): {waiting}"))
    }
}

/// A later attempt no longer knows which transactions were aborted.
fn with_losses(mut failure: Failure, promoted: &Promoted) -> Failure {
    failure.message += "\nthe forced promotion may have begun, and then only --force completes it";
    failure.message.extend(promoted.warnings.iter().flat_map(|warning| ["\n", warning]));
    failure
}
