use super::{Duration, Flushed, Instant, Job, Rate};

const MIB: u64 = 1 << 20;
const TICK: Duration = Duration::from_millis(1);

/// A directory with a flush in each millisecond.
struct Disk {
    rate: Rate,
    now: Instant,
    how: Flushed,
    /// In MiB/s.
    appends: u64,
}

impl Disk {
    fn after_quiet_second(how: Flushed, appends: u64) -> Self {
        let mut disk = Self { rate: Rate::default(), now: Instant::now(), how, appends };
        (0..1000).for_each(|_| disk.flush(TICK));
        disk
    }

    fn flush(&mut self, took: Duration) {
        self.now += TICK;
        self.rate.set_appended(self.rate.appended_bytes + self.appends * MIB / 1000);
        self.rate.on_flushed(self.how, took, self.now);
    }

    /// Runs a job that could move 1,000 MiB/s for three seconds. Flushes take ten times as long while it exceeds `spare`
    /// MiB/s. Returns its rate, and the percentage of slow flushes.
    fn run(&mut self, job: Job, spare: f64) -> (u32, u32) {
        let mut next_step = self.now;
        let mut steps = 0;
        let mut slow = 0;
        let mut speed = 0.0;
        for _ in 0..3000 {
            while next_step <= self.now {
                if job == Job::CatchUpWrite {
                    self.rate.set_appended(self.rate.appended_bytes + MIB);
                }
                let time = (self.rate.charge(job, MIB, next_step, self.now) - next_step).max(TICK);
                (next_step, steps, speed) = (next_step + time, steps + 1, 1.0 / time.as_secs_f64());
            }
            self.flush(if speed > spare { 10 * TICK } else { TICK });
            slow += u32::from(speed > spare);
        }
        (steps / 3, slow / 30)
    }
}

#[test]
fn harmless_work_reaches_its_full_speed() {
    let mut disk = Disk::after_quiet_second(Flushed::ByCommit, 1);
    disk.run(Job::Compaction, f64::MAX);
    assert_eq!(disk.run(Job::Compaction, f64::MAX).0, 1000);
}

#[test]
fn work_stays_near_the_rate_that_flushes_tolerate() {
    for how in [Flushed::ByCommit, Flushed::BySync] {
        let (rate, slow) = Disk::after_quiet_second(how, 1).run(Job::Compaction, 100.0);
        assert!((40..100).contains(&rate) && slow < 40, "{how:?}: {rate} MiB/s, {slow} % slow");
    }
}

#[test]
fn harmful_work_still_outruns_the_producers() {
    for (job, appends, expected) in
        [(Job::Compaction, 1, 16..20), (Job::Compaction, 50, 145..155), (Job::CatchUpWrite, 50, 145..155)]
    {
        let (rate, _) = Disk::after_quiet_second(Flushed::ByCommit, appends).run(job, 0.0);
        assert!(expected.contains(&rate), "{job:?}: {rate} MiB/s beside {appends}");
    }
}

#[test]
fn catch_up_does_not_yield_to_its_own_flushes() {
    let mut disk = Disk::after_quiet_second(Flushed::BySync, 0);
    assert_eq!(disk.run(Job::CatchUpWrite, 0.0).0, 1000);
    for _ in 0..1100 {
        disk.rate.set_appended(disk.rate.appended_bytes + MIB);
        disk.flush(TICK);
        disk.rate.charge(Job::CatchUpWrite, MIB, disk.now, disk.now);
    }
    assert!(!disk.rate.has_clients(disk.now), "each flush came before its charge");
}

#[test]
fn threads_of_a_job_share_its_rate_until_the_clients_stop() {
    let Disk { mut rate, now, .. } = Disk::after_quiet_second(Flushed::ByCommit, 1);
    let seconds =
        [Job::Upload, Job::Upload, Job::Scrub].map(|job| (rate.charge(job, 16 * MIB, now, now) - now).as_secs());
    assert_eq!(seconds, [1, 2, 1]);
    assert_eq!(rate.charge(Job::Upload, 0, now, now), now, "an urgent step");
    let later = now + Duration::from_secs(1);
    assert_eq!(rate.charge(Job::Upload, 16 * MIB, later, later), later);
}

#[test]
fn a_job_with_a_timeout_yields_for_a_minute() {
    for (job, yields) in [(Job::CatchUpWrite, false), (Job::Compaction, true)] {
        let mut disk = Disk::after_quiet_second(Flushed::ByCommit, 1);
        (0..20).for_each(|_| _ = disk.run(job, 0.0));
        disk.flush(TICK);
        assert_eq!(disk.rate.charge(job, MIB, disk.now, disk.now) > disk.now, yields, "{job:?}");
    }
}
