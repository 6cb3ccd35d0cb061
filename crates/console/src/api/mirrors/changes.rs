//! Changing, verifying and promoting mirrors. Whatever waits for the source runs as a [job](crate::jobs).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use serde_json::json;
use vltava_acl::Operation;
use vltava_admin::inventory::Kind as StateKind;
use vltava_admin::mirrors::promotion::{self, DEFAULT_MAX_STALL_SECONDS, Options};
use vltava_admin::mirrors::verification::{Compared, compare};
use vltava_admin::mirrors::{MirrorAdmin, TopicPattern, setup};
use vltava_types::ErrorCode;

use super::settings::Form;
use crate::api::{Named, Reply, done};
use crate::cluster::may;
use crate::jobs::Kind;
use crate::sessions::User;
use crate::{Error, Shared};

/// For each request. Longer than a broker's timeout for the source, so that its error is shown.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
pub struct Selection {
    name: String,
    /// All if absent.
    topics: Option<String>,
}

#[derive(Deserialize)]
pub struct Promotion {
    name: String,
    /// If absent, all topics are promoted and the mirror ends.
    topics: Option<String>,
    force: bool,
    quiet_seconds: u16,
    #[serde(default)]
    leave_behind: BTreeSet<StateKind>,
}

#[derive(Deserialize)]
pub struct Confirmed {
    name: String,
    /// The name again, as the user typed it.
    confirmation: String,
    /// The job of the preview.
    job: String,
}

pub async fn assess(user: User, State(shared): State<Arc<Shared>>, Json(form): Json<Form>) -> Reply {
    let mut admin = admin(&user, &form.name).await?;
    let settings = form.settings()?;
    let started = shared.jobs.start(&user, Kind::Assessment, &form.name, |_| async move {
        let findings = setup::assess(&mut admin, settings).await?;
        Ok(json!({ "findings": findings }))
    });
    started.map(Json)
}

pub async fn create(user: User, State(shared): State<Arc<Shared>>, Json(form): Json<Form>) -> Reply {
    let mut admin = admin(&user, &form.name).await?;
    let settings = form.settings()?;
    let started = shared.jobs.start(&user, Kind::Setup, &form.name, |_| async move {
        let mut notices = Vec::<String>::new();
        setup::create(&mut admin, settings, &mut notices).await?;
        Ok(json!({ "notices": notices }))
    });
    started.map(Json)
}

pub async fn update(user: User, State(shared): State<Arc<Shared>>, Json(form): Json<Form>) -> Reply {
    let mut admin = admin(&user, &form.name).await?;
    let settings = form.settings()?;
    let started = shared.jobs.start(&user, Kind::Setup, &form.name, |_| async move {
        let mut notices = Vec::<String>::new();
        setup::update(&mut admin, settings, &mut notices).await?;
        Ok(json!({ "notices": notices }))
    });
    started.map(Json)
}

pub async fn pause(user: User, Json(Named { name }): Json<Named>) -> Reply {
    admin(&user, &name).await?.pause().await?;
    done()
}

pub async fn resume(user: User, Json(Named { name }): Json<Named>) -> Reply {
    admin(&user, &name).await?.resume().await?;
    done()
}

pub async fn delete(user: User, Json(Named { name }): Json<Named>) -> Reply {
    admin(&user, &name).await?.delete().await?;
    done()
}

/// This counts as a change, because it stops a partition that differs.
pub async fn verify(user: User, State(shared): State<Arc<Shared>>, Json(wanted): Json<Selection>) -> Reply {
    let Selection { name, topics } = wanted;
    let mut admin = admin(&user, &name).await?;
    let started = shared.jobs.start(&user, Kind::Verification, &name, |progress| async move {
        let show = |left: usize| progress.show(&format!("{left} partition(s) are left"));
        let compared = compare(&mut admin, topics.as_deref().unwrap_or(TopicPattern::ALL), TIMEOUT, show).await?;
        let mut equal = 0;
        let mut records = 0;
        let mut notices = compared.omissions;
        for ((topic, index), Compared { found, problem }) in compared.partitions {
            match problem {
                Some(problem) => notices.push(format!("partition {topic}-{index}: {problem}")),
                None => (equal, records) = (equal + 1, records + found.records),
            }
        }
        Ok(json!({ "equal": equal, "records": records, "notices": notices, "failure": compared.failure }))
    });
    started.map(Json)
}

pub async fn preview_promotion(user: User, State(shared): State<Arc<Shared>>, Json(wanted): Json<Promotion>) -> Reply {
    let options = Options {
        topics: wanted.topics,
        is_forced: wanted.force,
        quiet_period: Duration::from_secs(wanted.quiet_seconds.into()),
        max_stall: Duration::from_secs(DEFAULT_MAX_STALL_SECONDS.into()),
        leaves_behind: wanted.leave_behind,
    };
    let mut admin = admin(&user, &wanted.name).await?;
    let started = shared.jobs.start(&user, Kind::PromotionPreview, &wanted.name, |progress| async move {
        let plan = promotion::prepare(&mut admin, options, &mut |waiting: &str| progress.show(waiting)).await?;
        let plan = plan.ok_or_else(|| Error::invalid("the mirror is already promoted"))?;
        let shown = json!({ "topics": plan.topics, "notices": plan.warnings });
        progress.keep(plan);
        Ok(shown)
    });
    started.map(Json)
}

/// Completes the plan that the preview showed. Unless it is forced, that fails if the source has changed since.
pub async fn promote(user: User, State(shared): State<Arc<Shared>>, Json(wanted): Json<Confirmed>) -> Reply {
    let mut admin = admin(&user, &wanted.name).await?;
    if wanted.confirmation != wanted.name {
        return Err(Error::invalid("type the mirror's name to confirm"));
    }
    let plan = shared.jobs.take_plan(&user, &wanted.job, &wanted.name)?;
    let started = shared.jobs.start(&user, Kind::Promotion, &wanted.name, |_| async move {
        let promoted = plan.complete(&mut admin).await?;
        Ok(json!({ "topics": plan.topics.len(), "groups": promoted.groups.len(), "notices": promoted.warnings }))
    });
    started.map(Json)
}

/// The brokers check the right too. This check keeps a user without it from starting jobs.
async fn admin(User { cluster, .. }: &User, name: &str) -> Result<MirrorAdmin, Error> {
    if !may(&cluster.describe().await?, Operation::Alter) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    Ok(MirrorAdmin::new(cluster.admin_within(TIMEOUT).await?, name))
}
