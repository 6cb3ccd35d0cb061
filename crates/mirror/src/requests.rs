//! Serves an administrator's requests. The broker has authorized them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::{Value, json};
use vltava_admin_messages::inventory::Kind;
use vltava_admin_messages::mirrors::messages::{self, Action, Request, Settings};
use vltava_admin_messages::mirrors::status::{Description, MirrorStatus};
use vltava_admin_messages::mirrors::{Failure, TopicPattern};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::mirrors::{MirrorChange, check_enabled, check_level_2, check_new, settings_of};
use vltava_metadata::mirrors::{MirrorImage, MirrorSettings, Phase, SourceConfig};
use vltava_protocol::versions::ApiKey;
use vltava_types::Offset;

use crate::link::Link;
use crate::node::{leaves_behind, refused};
use crate::security::surplus::Surplus;
use crate::source::Source;
use crate::{Mirrors, assessment, groups, schemas, security, topics};

/// Shorter than a client's default request timeout, so that the administrator learns the cause.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

impl Mirrors {
    /// Boxed, so that it is compiled in this crate.
    pub fn handle(&self, request: Request) -> BoxFuture<'_, Result<Value, Failure>> {
        Box::pin(async move { self.act(&request.mirror, request.action).await })
    }

    /// This broker's view of the mirror with this name, or of all if the name is empty.
    #[must_use]
    pub fn describe(&self, name: &str) -> Description {
        let image = self.node.image();
        let mirrors = image.mirrors.by_name.iter().filter(|(other, _)| name.is_empty() || *other == name);
        let mirrors = mirrors.map(|(name, mirror)| self.status(&image, name, mirror)).collect();
        Description { metadata_offset: image.offset.0, mirrors }
    }

    async fn act(&self, name: &str, action: Action) -> Result<Value, Failure> {
        let image = self.node.image();
        let current = || settings_of(&image, name).cloned().map_err(refused);
        let defaults = || MirrorSettings { topics: TopicPattern::ALL.to_owned(), ..MirrorSettings::default() };
        if !matches!(action, Action::Describe) {
            check_enabled(&image).map_err(refused)?;
        }
        let accepted = match &action {
            Action::Assess(settings) | Action::Create { settings, .. } | Action::Update(settings) => {
                settings.leaves_behind.clone()
            }
            _ => None,
        };
        if accepted.is_some() {
            check_level_2(&image).map_err(|error| refused(error).context("--leave-behind"))?;
        }
        let change = match action {
            Action::Describe => return Ok(json!(self.describe(name))),
            Action::MetadataOffset => return Ok(json!(image.offset.0)),
            Action::Connect { settings, is_new } => {
                let base =
                    if is_new { check_new(&image, name).map(|()| defaults()).map_err(refused) } else { current() };
                return self.connect(apply(base?, settings)?).await.map(|_| Value::Null);
            }
            Action::Assess(settings) => {
                let mut source = self.connect(apply(defaults(), settings)?).await?;
                return Ok(json!(
                    assessment::assess(&self.node, name, &mut source, &accepted.unwrap_or_default()).await?
                ));
            }
            Action::Survey { pattern, takes_inventory } => {
                let (link, mut source) = self.link(&image, name)?;
                let warnings = security::follow(&link, &mut source).await?;
                let mut survey =
                    topics::survey(&link, &mut source, &TopicPattern::new(&pattern)?, takes_inventory).await?;
                survey.warnings.extend(warnings.into_iter().chain(source.hidden_groups().await?));
                if takes_inventory {
                    survey.warnings.extend(Surplus::find(&link, &mut source).await?.warnings(name));
                }
                return Ok(json!(survey));
            }
            Action::ReplaceRights { is_dry_run } => {
                let settings = current()?;
                if settings.is_paused || settings.is_finished || !(settings.copies_acls || settings.copies_quotas) {
                    return Err(Failure::new(
                        "this needs a mirror with --acls or --quotas that is neither paused nor promoted",
                    ));
                }
                let (link, mut source) = self.link(&image, name)?;
                // The mirrored topics and the source's rights must be here first.
                topics::survey(&link, &mut source, &TopicPattern::new(TopicPattern::ALL)?, false).await?;
                security::follow(&link, &mut source).await?;
                if settings.copies_acls && source.acls(&mut vec![]).await?.is_none() {
                    return Err(Failure::new("the source has no authorizer; for the quotas alone, set --acls=false"));
                }
                let surplus = Surplus::find(&link, &mut source).await?;
                let names = surplus.list();
                if !is_dry_run {
                    surplus.replace(&link, &mut source).await?;
                }
                return Ok(json!(names));
            }
            Action::CopyOffsets { topics, follows_deletions, is_comparison } => {
                let (link, mut source) = self.link(&image, name)?;
                let occasion = match is_comparison {
                    true => groups::Occasion::Comparison(&topics),
                    false => groups::Occasion::Promotion { topics: &topics, follows_deletions },
                };
                let copied = groups::copy(&link, &mut source, occasion).await;
                return Ok(json!(copied.map_err(|failure| failure.context("cannot copy group offsets"))?));
            }
            Action::OffsetChecksums { pattern } => {
                let mut source = self.link(&image, name)?.1;
                let pattern = TopicPattern::new(&pattern)?;
                let topics = image.mirrors.topics_of(name);
                let topics = topics.filter_map(|(id, _)| image.topic_name(id)).filter(|topic| pattern.matches(topic));
                let topics = topics.collect();
                return Ok(json!(groups::checksums(&mut source, &topics).await?));
            }
            Action::Verify { run, partitions } => {
                for partition in self.link(&image, name)?.0.partitions() {
                    let mut state = partition.state.lock();
                    if partitions.contains(&(partition.topic_name().to_owned(), partition.index()))
                        && state.verification.as_ref().is_none_or(|done| done.run != run)
                    {
                        state.requested_run.get_or_insert(run);
                    }
                }
                return Ok(Value::Null);
            }
            Action::Create { id, settings } => {
                let settings = self.identify(apply(MirrorSettings { id, ..defaults() }, settings)?).await?;
                self.check_schemas(name, &settings, &accepted.clone().unwrap_or_default()).await?;
                MirrorChange::Create(settings.into())
            }
            Action::Update(settings) => {
                let has_source = settings.source.is_some();
                let after = apply(current()?, settings)?;
                let after = if has_source { self.identify(after).await? } else { after };
                MirrorChange::Update { before: current()?.into(), after: after.into() }
            }
            Action::Resume => MirrorChange::Resume,
            Action::Delete => MirrorChange::Delete,
            Action::SetPhase { topics, phase } => {
                MirrorChange::SetPhase { topics: Vec::from_iter(topics), phase: stored_phase(phase) }
            }
            Action::Promote { topics, phase, finishes_mirror } => {
                let topics = topics.into_iter().map(|(topic, ends)| (topic, ends.into_iter().map(Offset).collect()));
                MirrorChange::Promote { topics: topics.collect(), phase: stored_phase(phase), finishes_mirror }
            }
        };
        let mut changed = self.node.change(name, change).await?;
        if let Some(kinds) = accepted {
            let kinds = kinds.iter().map(|kind| kind.name().to_owned()).collect();
            changed = self.node.change(name, MirrorChange::LeaveBehind(kinds)).await?;
        }
        Ok(json!(changed.decided.0))
    }

    /// Refuses a new mirror that would have to skip topics because of their schema ids.
    async fn check_schemas(
        &self,
        name: &str,
        settings: &MirrorSettings,
        accepted: &BTreeSet<Kind>,
    ) -> Result<(), Failure> {
        let selection = topics::select(&self.node, name, &mut Source::new(settings.clone()), accepted).await?;
        let mut skipped = selection.unsafe_schemas.iter().filter(|(topic, _)| selection.skipped.contains_key(*topic));
        let Some((topic, reason)) = skipped.next() else { return Ok(()) };
        Err(Failure::new(format!("nothing was created: topic {topic}: {reason}\n{}", schemas::ADVICE)))
    }

    fn link(&self, image: &ClusterImage, name: &str) -> Result<(Arc<Link>, Source), Failure> {
        let found = self.links.lock().get(name).cloned().zip(settings_of(image, name).ok());
        let (link, settings) = found.ok_or_else(|| Failure::retriable(format!("mirror {name:.64} is not running")))?;
        Ok((link, Source::new(settings.clone())))
    }

    /// Adds the source's cluster id and brokers to the settings.
    async fn identify(&self, settings: MirrorSettings) -> Result<MirrorSettings, Failure> {
        let Source { cluster_id, brokers, .. } = self.connect(settings.clone()).await?;
        Ok(MirrorSettings {
            source_cluster_id: cluster_id,
            source_brokers: brokers.into_values().collect(),
            ..settings
        })
    }

    /// Checks that the source is another cluster, and that this broker reaches the addresses that it advertises.
    async fn connect(&self, settings: MirrorSettings) -> Result<Source, Failure> {
        let mut source = Source::new(settings);
        let reach = async {
            source.metadata(Some(vec![])).await?;
            for broker in source.broker_ids() {
                let advice = "the source advertises an address that fails; check its advertised.listeners";
                if !source.supports(Some(broker), ApiKey::Fetch, 12).await.map_err(|failure| failure.context(advice))? {
                    return Err(Failure::new("the source is older than Kafka 2.8"));
                }
            }
            Ok(())
        };
        let reached = tokio::time::timeout(CONNECT_TIMEOUT, reach).await;
        let reached = reached.unwrap_or_else(|_| Err(Failure::new("the source did not answer in time")));
        reached
            .map_err(|failure| Failure::new(format!("broker {} cannot mirror: {failure}", self.node.config.node_id)))?;
        let image = self.node.image();
        let mut endpoints = image.brokers.values().flat_map(|broker| broker.listeners.values());
        // The cluster id alone would not tell, because many compose files share one.
        if source.cluster_id == image.cluster_id
            && endpoints.any(|own| source.brokers.values().any(|other| *other == format!("{}:{}", own.host, own.port)))
        {
            return Err(Failure::new("--source names this cluster itself, or a cluster that advertises its addresses"));
        }
        Ok(source)
    }

    fn status(&self, image: &ClusterImage, name: &str, mirror: &MirrorImage) -> MirrorStatus {
        let settings = &mirror.settings;
        let link = self.links.lock().get(name).cloned();
        let offsets_read_at = link.as_ref().and_then(|link| *link.offsets_read_at.lock());
        let (partitions, notes) = link.map(|link| (link.partitions(), link.notes())).unwrap_or_default();
        let topics = image.mirrors.topics_of(name).filter_map(|(id, _)| image.topic(id));
        MirrorStatus {
            name: name.to_owned(),
            source: settings.source.clone(),
            pattern: settings.topics.clone(),
            exclude: settings.exclude.clone(),
            copies_acls: settings.copies_acls,
            copies_quotas: settings.copies_quotas,
            skips_deleted: settings.skips_deleted,
            leaves_behind: leaves_behind(image, name),
            throttle: settings.throttle,
            is_paused: settings.is_paused,
            is_finished: settings.is_finished,
            topics: topics.map(|topic| (topic.name.clone(), topic.partitions.len() as i32)).collect(),
            promoted: mirror
                .promoted
                .iter()
                .map(|(topic, ends)| (topic.clone(), ends.iter().map(|end| end.0).collect()))
                .collect(),
            offsets_age_ms: offsets_read_at.map(|at| at.elapsed().as_millis() as u64),
            partitions: partitions.iter().map(|partition| partition.status(settings.is_paused)).collect(),
            problems: notes.iter().flat_map(|notes| notes.problems.clone()).collect(),
            warnings: notes.into_iter().flat_map(|notes| notes.warnings).collect(),
        }
    }
}

fn apply(base: MirrorSettings, given: Settings) -> Result<MirrorSettings, Failure> {
    let settings = MirrorSettings {
        source_brokers: if given.source.is_some() { vec![] } else { base.source_brokers },
        source: given.source.unwrap_or(base.source),
        source_config: given.source_config.map_or(base.source_config, |values| SourceConfig { values }),
        topics: given.topics.unwrap_or(base.topics),
        exclude: given.exclude.unwrap_or(base.exclude),
        copies_acls: given.copies_acls.unwrap_or(base.copies_acls),
        copies_quotas: given.copies_quotas.unwrap_or(base.copies_quotas),
        skips_deleted: given.skips_deleted.unwrap_or(base.skips_deleted),
        throttle: given.throttle.unwrap_or(base.throttle),
        is_paused: given.is_paused.unwrap_or(base.is_paused),
        ..base
    };
    TopicPattern::new(&settings.topics)?;
    TopicPattern::new(&settings.exclude)?;
    if settings.throttle < 0 { Err(Failure::new("the throttle cannot be negative")) } else { Ok(settings) }
}

const fn stored_phase(phase: messages::Phase) -> Phase {
    match phase {
        messages::Phase::Mirroring => Phase::Mirroring,
        messages::Phase::Frozen { attempt } => Phase::Frozen { attempt },
        messages::Phase::Aborting => Phase::Aborting,
    }
}
