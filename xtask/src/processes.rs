//! Reads `/proc` for a stage's CPU time and for the processes that it started.

use std::time::Duration;

use rustix::process::Pid;

/// The unit of the times in `/proc/PID/stat`.
const TICK: Duration = Duration::from_millis(10);

/// The CPU time of a process and of all children that it waited for. A daemon that detached itself is not counted.
pub fn cpu_time(process: Pid) -> Option<Duration> {
    // The fields are utime, stime, cutime and cstime.
    let ticks: Option<u32> = stat(process)?.get(11..15)?.iter().map(|field| field.parse::<u32>().ok()).sum();
    Some(TICK * ticks?)
}

/// The process and its descendants, including those in sessions of their own.
pub fn tree(root: Pid) -> Vec<Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| parse(entry.file_name().to_str()?));
    let parents: Vec<_> = all.filter_map(|process| Some((process, parse(stat(process)?.get(1)?)?))).collect();
    let mut tree = vec![root];
    let mut visited = 0;
    while let Some(&ancestor) = tree.get(visited) {
        tree.extend(parents.iter().filter(|(_, parent)| *parent == ancestor).map(|(child, _)| child));
        visited += 1;
    }
    tree
}

/// When the process started, which tells it from a later process with the same id. `None` once it has exited.
pub fn start_time(process: Pid) -> Option<String> {
    stat(process).filter(|fields| fields.first().is_some_and(|state| state != "Z"))?.into_iter().nth(19)
}

fn parse(id: &str) -> Option<Pid> {
    Pid::from_raw(id.parse().ok()?)
}

/// The fields after the command's name, which may contain spaces.
fn stat(process: Pid) -> Option<Vec<String>> {
    let text = std::fs::read(format!("/proc/{}/stat", process.as_raw_nonzero())).ok()?;
    Some(String::from_utf8_lossy(&text).rsplit_once(')')?.1.split_whitespace().map(str::to_owned).collect())
}
