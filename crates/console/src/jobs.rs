//! Actions that can outlast a request. A page starts one, and then polls for its progress and result.
//!
//! A change runs to its end whatever becomes of the browser, and the user finds its result on returning. A preview is
//! safe to drop at any point, and is dropped once no page asks for it. Jobs live in memory only: if the broker stops, the
//! cluster is left as after an interrupted command, and the same action continues from there.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use vltava_admin::mirrors::promotion::Plan;
use vltava_host::task::{self, JoinHandle};
use vltava_host::{clock, random};

use crate::Error;
use crate::sessions::User;

const MAX_RUNNING: usize = 16;
const MAX_RUNNING_PER_USER: usize = 8;

/// Beyond this, a finished job is forgotten: the oldest preview, or else the oldest change.
const MAX_KEPT: usize = 64;

/// How long a preview lasts after a page last asked for it.
const PREVIEW_LIFE: Duration = Duration::from_secs(5 * 60);

/// Oldest first. A user has at most one job of each kind for a mirror or queue.
#[derive(Default)]
pub struct Jobs(Mutex<Vec<Job>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Assessment,
    Setup,
    Verification,
    PromotionPreview,
    Promotion,
    RedrivePreview,
    Redrive,
}

/// What a job has reported.
#[derive(Clone)]
pub struct Progress(Arc<Mutex<State>>);

struct Job {
    id: String,
    owner: Option<String>,
    kind: Kind,
    /// Of the mirror or the queue.
    name: String,
    started_ms: i64,
    task: JoinHandle<()>,
    progress: Progress,
}

struct State {
    step: String,
    polled: Instant,
    plan: Option<Plan>,
    outcome: Option<Result<Value, Error>>,
}

impl Jobs {
    /// Returns `{"job": id}`. Replaces the user's earlier job of this kind and name, unless that is a running change.
    pub fn start<F>(
        &self,
        user: &User,
        kind: Kind,
        name: &str,
        work: impl FnOnce(Progress) -> F,
    ) -> Result<Value, Error>
    where
        F: Future<Output = Result<Value, Error>> + Send + 'static,
    {
        let mut jobs = self.0.lock();
        make_room(&mut jobs, user, kind, name)?;
        let state = State { step: String::new(), polled: Instant::now(), plan: None, outcome: None };
        let progress = Progress(Arc::new(Mutex::new(state)));
        let task = task::spawn(progress.clone().run(kind, Box::pin(work(progress.clone()))));
        let id = format!("{:x}", random::u64());
        let owner = user.name.clone();
        let started = json!({ "job": id });
        jobs.push(Job { id, owner, kind, name: name.to_owned(), started_ms: clock::now().0, task, progress });
        Ok(started)
    }

    pub fn poll(&self, user: &User, id: &str) -> Result<Value, Error> {
        let jobs = self.0.lock();
        let job = find(&jobs, user, id)?;
        job.progress.0.lock().polled = Instant::now();
        Ok(job.describe())
    }

    /// The user's jobs of these kinds, newest first.
    pub fn list(&self, user: &User, kinds: &[Kind], name: &str) -> Vec<Value> {
        let is_wanted = |job: &&Job| kinds.iter().any(|kind| job.is(user, *kind, name));
        self.0.lock().iter().rev().filter(is_wanted).map(Job::describe).collect()
    }

    /// The promotion of mirror `name` that a preview has shown. It can be taken once.
    pub fn take_plan(&self, user: &User, id: &str, name: &str) -> Result<Plan, Error> {
        let jobs = self.0.lock();
        let job = find(&jobs, user, id).ok().filter(|job| job.name == name);
        let plan = job.and_then(|job| job.progress.0.lock().plan.take());
        plan.ok_or_else(|| Error::new(StatusCode::CONFLICT, "the preview is no longer valid: preview again"))
    }
}

impl Kind {
    const fn is_preview(self) -> bool {
        matches!(self, Self::Assessment | Self::PromotionPreview | Self::RedrivePreview)
    }
}

impl Progress {
    pub fn show(&self, step: &str) {
        step.clone_into(&mut self.0.lock().step);
    }

    pub fn keep(&self, plan: Plan) {
        self.0.lock().plan = Some(plan);
    }

    async fn run(self, kind: Kind, work: BoxFuture<'static, Result<Value, Error>>) {
        let abandoned = async {
            while !self.is_abandoned() {
                sleep(PREVIEW_LIFE / 10).await;
            }
        };
        tokio::select! {
            outcome = work => self.0.lock().outcome = Some(outcome),
            () = abandoned, if kind.is_preview() => {}
        }
    }

    fn is_abandoned(&self) -> bool {
        self.0.lock().polled.elapsed() >= PREVIEW_LIFE
    }
}

impl Job {
    fn is(&self, user: &User, kind: Kind, name: &str) -> bool {
        self.owner == user.name && self.kind == kind && self.name == name
    }

    fn is_running(&self) -> bool {
        !self.task.is_finished()
    }

    fn describe(&self) -> Value {
        let is_running = self.is_running();
        let state = self.progress.0.lock();
        let (result, error) = match &state.outcome {
            _ if is_running => (None, None),
            Some(Ok(result)) => (Some(result), None),
            Some(Err(error)) => (None, Some(error.message.as_str())),
            None => (None, Some("the console failed; see the broker's log")),
        };
        json!({ "kind": self.kind, "started": self.started_ms, "step": state.step, "result": result, "error": error })
    }
}

fn find<'a>(jobs: &'a [Job], user: &User, id: &str) -> Result<&'a Job, Error> {
    let job = jobs.iter().find(|job| job.id == id && job.owner == user.name);
    job.filter(|job| !(job.kind.is_preview() && job.progress.is_abandoned()))
        .ok_or_else(|| Error::new(StatusCode::NOT_FOUND, "the console no longer knows this action: start it again"))
}

fn make_room(jobs: &mut Vec<Job>, user: &User, kind: Kind, name: &str) -> Result<(), Error> {
    let earlier = jobs.iter().position(|job| job.is(user, kind, name));
    if earlier.is_some_and(|index| jobs[index].is_running()) && !kind.is_preview() {
        return Err(Error::new(StatusCode::CONFLICT, "the same action is still running: wait for its result"));
    }
    let others = || jobs.iter().filter(|job| job.is_running() && !job.is(user, kind, name));
    if others().filter(|job| job.owner == user.name).count() >= MAX_RUNNING_PER_USER {
        return Err(Error::busy(format!("the console is running {MAX_RUNNING_PER_USER} actions for this user")));
    }
    if others().count() >= MAX_RUNNING {
        return Err(Error::busy(format!("the console is running {MAX_RUNNING} actions")));
    }
    let finished = (0..jobs.len()).filter(|index| !jobs[*index].is_running());
    let surplus = finished.min_by_key(|index| !jobs[*index].kind.is_preview()).filter(|_| jobs.len() >= MAX_KEPT);
    if let Some(index) = earlier.or(surplus) {
        jobs.remove(index).task.abort();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use vltava_client::Security;

    use super::*;
    use crate::cluster::Cluster;

    const HOUR: Duration = Duration::from_secs(3600);

    fn user(name: &str) -> User {
        User { name: Some(name.to_owned()), cluster: Arc::new(Cluster::new("", Security::default())), registry: None }
    }

    /// Starts a job that takes an hour.
    fn start(jobs: &Jobs, owner: &str, kind: Kind, name: &str) -> Result<String, StatusCode> {
        let started = jobs.start(&user(owner), kind, name, |_| async {
            sleep(HOUR).await;
            Ok(json!("done"))
        });
        started.map(|started| started["job"].as_str().unwrap().to_owned()).map_err(|error| error.status)
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_page_a_change_completes_and_a_preview_is_dropped() {
        let jobs = Jobs::default();
        let change = start(&jobs, "alice", Kind::Promotion, "old").unwrap();
        let preview = start(&jobs, "alice", Kind::PromotionPreview, "old").unwrap();
        sleep(HOUR / 2).await;
        assert_eq!(Vec::from_iter(jobs.0.lock().iter().map(Job::is_running)), [true, false]);
        assert_eq!(start(&jobs, "alice", Kind::Promotion, "old"), Err(StatusCode::CONFLICT));
        sleep(HOUR).await;
        assert_eq!(jobs.poll(&user("alice"), &change).unwrap()["result"], "done");
        assert!(jobs.poll(&user("alice"), &preview).is_err());
        assert!(jobs.poll(&user("bob"), &change).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn running_and_finished_jobs_are_limited() {
        let jobs = Jobs::default();
        for round in 0..5 {
            let started = ["alice", "bob", "carol"].map(|owner| {
                (0..20).filter(|index| start(&jobs, owner, Kind::Redrive, &format!("{round}-{index}")).is_ok()).count()
            });
            assert_eq!(started, [8, 8, 0]);
            sleep(2 * HOUR).await;
        }
        assert_eq!(jobs.0.lock().len(), MAX_KEPT);
    }
}
