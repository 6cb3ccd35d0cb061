//! kafka-server-start and kafka-server-stop: start and stop a Vltava node with Kafka's scripts.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use vltava_host::fs;

use crate::console::Console;
use crate::error::Failure;
use crate::properties;

/// Runs this program as `vltava serve`. It replaces this process, so that signals and the process id are the node's.
/// With `-daemon` it starts a background process.
pub fn start(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let Some(request) = StartRequest::parse(arguments) else {
        let usage = "USAGE: kafka-server-start [-daemon] server.properties [--override property=value]*";
        console.line(usage)?;
        return Ok(1);
    };
    launch(&request.serve, request.is_daemon.then_some("kafkaServer.out"))
}

/// Runs this program with other arguments: in place of this process, or as a daemon that logs to a file in `LOG_DIR`.
pub fn launch(arguments: &[String], daemon_log: Option<&str>) -> Result<u8, Failure> {
    let failed = |what: &str, error: std::io::Error| Failure::Message(format!("{what}: {error}"));
    let program = std::env::current_exe().map_err(|error| failed("cannot find this program's executable", error))?;
    let mut command = Command::new(program);
    command.arg0("vltava").args(arguments);
    let Some(daemon_log) = daemon_log else {
        return Err(failed("cannot start", command.exec()));
    };
    let logs = std::env::var_os("LOG_DIR").map_or_else(|| PathBuf::from("logs"), PathBuf::from);
    let file = logs.join(daemon_log);
    let opened = fs::create_dir_all(&logs)
        .and_then(|()| std::fs::OpenOptions::new().create(true).append(true).open(&file))
        .and_then(|out| Ok((out.try_clone()?, out)));
    let (out, err) = opened.map_err(|error| failed(&format!("cannot write {}", file.display()), error))?;
    // Use a new process group, so that signals to the shell's job do not reach the node.
    command.stdin(Stdio::null()).stdout(out).stderr(err).process_group(0);
    command.spawn().map_err(|error| failed("cannot start", error))?;
    Ok(0)
}

/// What `kafka-server-start` is asked for.
#[derive(Debug, PartialEq, Eq)]
struct StartRequest {
    is_daemon: bool,
    /// The arguments of `vltava serve`.
    serve: Vec<String>,
}

impl StartRequest {
    fn parse(arguments: &[String]) -> Option<Self> {
        let is_daemon = arguments.first().is_some_and(|first| first == "-daemon" || first == "--daemon");
        let rest = &arguments[usize::from(is_daemon)..];
        // Kafka expects the file before the options.
        let (file, options) = rest.split_first().filter(|(file, _)| !file.starts_with('-'))?;
        let mut serve = vec!["serve".to_owned(), file.clone()];
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let pair = match option.strip_prefix("--override") {
                Some("") => options.next()?.clone(),
                Some(attached) => attached.strip_prefix('=')?.to_owned(),
                None => return None,
            };
            serve.extend(["--override".to_owned(), pair]);
        }
        Some(Self { is_daemon, serve })
    }
}

/// Stops this program's nodes on this machine: all, or those that the options select.
pub fn stop(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let value = |name: &str| arguments.iter().find_map(|argument| argument.strip_prefix(name)?.strip_prefix('='));
    let node_id = value("--node-id");
    let roles = value("--process-role");
    if node_id.is_some() && roles.is_some() {
        console.line("When both node-id and process-role are provided, the value for node-id will take precedence")?;
    }
    let wanted = match (node_id, roles) {
        (Some(id), _) => Some(("node.id", id)),
        (None, roles) => roles.map(|roles| ("process.roles", roles)),
    };
    let signal = match std::env::var("SIGNAL").ok().as_deref() {
        None | Some("TERM") => Signal::TERM,
        Some("INT") => Signal::INT,
        Some("KILL") => Signal::KILL,
        Some(other) => return Err(Failure::Message(format!("SIGNAL={other} is not one of TERM, INT and KILL"))),
    };
    let nodes = if vltava_host::process::HAS_PROCFS { nodes() } else { nodes_without_procfs() };
    let nodes = nodes.map_err(|error| Failure::Message(format!("cannot list processes: {error}")))?;
    if nodes.is_empty() {
        console.line("No kafka server to stop")?;
        return Ok(1);
    }
    for node in nodes {
        if wanted.is_none_or(|(name, value)| node.setting(name).as_deref() == Some(value)) {
            let ended = kill_process(node.pid, signal);
            ended.map_err(|error| Failure::Message(format!("cannot stop process {}: {error}", node.pid)))?;
        }
    }
    Ok(0)
}

/// A process that runs `vltava serve`.
struct NodeProcess {
    pid: Pid,
    directory: Option<PathBuf>,
    arguments: Vec<String>,
}

impl NodeProcess {
    /// A property from the command line or the file; defaults are not known here.
    fn setting(&self, name: &str) -> Option<String> {
        let mut words = self.arguments.iter();
        let mut value = None;
        while let Some(word) = words.next() {
            if word == "--override"
                && let Some((overridden, to)) = words.next().and_then(|pair| pair.split_once('='))
                && overridden == name
            {
                value = Some(to.to_owned());
            }
        }
        let file = self.arguments.get(1).filter(|file| !file.starts_with('-'));
        value.or_else(|| {
            let file = self.directory.as_deref().unwrap_or(Path::new("/")).join(file?);
            properties::parse_bytes(&fs::read(file).ok()?).ok()?.remove(name)
        })
    }
}

/// The nodes that run this program's executable, except the brokers of a `vltava cluster`, which that command stops.
fn nodes() -> std::io::Result<Vec<NodeProcess>> {
    let program = std::env::current_exe()?;
    let mut nodes = vec![];
    for entry in fs::read_dir("/proc")? {
        let directory = entry?.path();
        let id = directory.file_name().and_then(OsStr::to_str).and_then(|name| name.parse().ok());
        let Some(pid) = id.and_then(Pid::from_raw) else { continue };
        // Skip other users' processes, and processes that exit during the listing.
        let Ok(file) = std::fs::read_link(directory.join("exe")) else { continue };
        let Ok(line) = fs::read(directory.join("cmdline")) else { continue };
        let arguments = arguments(&line);
        if is_same_program(&file, &program) && is_node(&arguments) {
            nodes.push(NodeProcess { pid, directory: std::fs::read_link(directory.join("cwd")).ok(), arguments });
        }
    }
    Ok(nodes)
}

/// As [`nodes`], through `lsof` and `ps`. `ps` joins arguments with spaces, so a file name that contains one is lost.
fn nodes_without_procfs() -> std::io::Result<Vec<NodeProcess>> {
    let output = |command: &mut Command| match command.output() {
        Ok(output) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Err(error) => Err(std::io::Error::other(format!("{}: {error}", command.get_program().display()))),
    };
    let mut nodes = vec![];
    for id in output(Command::new("lsof").args(["-t", "-a", "-d", "txt"]).arg(std::env::current_exe()?))?.lines() {
        let Some(pid) = id.parse().ok().and_then(Pid::from_raw) else { continue };
        let line = output(Command::new("ps").args(["-ww", "-o", "args=", "-p", id]))?;
        let arguments: Vec<String> = line.split_whitespace().skip(1).map(str::to_owned).collect();
        if is_node(&arguments) {
            let fields = output(Command::new("lsof").args(["-Fn", "-a", "-d", "cwd", "-p", id]))?;
            let directory = fields.lines().find_map(|field| field.strip_prefix('n')).map(PathBuf::from);
            nodes.push(NodeProcess { pid, directory, arguments });
        }
    }
    Ok(nodes)
}

/// The words after the program's name.
fn arguments(command_line: &[u8]) -> Vec<String> {
    let words = command_line.split(|byte| *byte == 0).filter(|word| !word.is_empty()).skip(1);
    words.map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

fn is_node(arguments: &[String]) -> bool {
    arguments.first().is_some_and(|command| command == "serve") && !arguments.iter().any(|word| word == "--parent")
}

/// A program that was replaced on disk since it started is still the same one.
fn is_same_program(running: &Path, this: &Path) -> bool {
    let mut replaced = OsString::from(this);
    replaced.push(" (deleted)");
    running == this || running == Path::new(&replaced)
}

#[cfg(test)]
mod tests {
    use rustix::process::getpid;

    use super::{NodeProcess, StartRequest, arguments, is_node, is_same_program};

    fn parse(line: &str) -> Option<(bool, String)> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        StartRequest::parse(&words).map(|request| (request.is_daemon, request.serve.join(" ")))
    }

    #[test]
    fn start_arguments_become_serve_arguments() {
        assert_eq!(parse("a.properties"), Some((false, "serve a.properties".to_owned())));
        assert_eq!(
            parse("-daemon a.properties --override b=c --override=d=e"),
            Some((true, "serve a.properties --override b=c --override d=e".to_owned()))
        );
        assert_eq!(parse(""), None);
        assert_eq!(parse("-daemon"), None);
        assert_eq!(parse("a.properties --frob"), None);
        assert_eq!(parse("a.properties --override"), None);
    }

    #[test]
    fn only_nodes_are_stopped() {
        let words = arguments(b"vltava\0serve\0a.properties\0--override\0node.id=7\0");
        assert!(is_node(&words));
        assert!(!is_node(&arguments(b"vltava\0cluster\0")));
        assert!(!is_node(&arguments(b"vltava\0serve\0a\0--parent\x0012\0")));
        assert!(is_same_program("/a (deleted)".as_ref(), "/a".as_ref()));
        assert!(!is_same_program("/b".as_ref(), "/a".as_ref()));
        let directory = tempfile::tempdir().expect("a directory");
        vltava_host::fs::write(directory.path().join("a.properties"), "node.id=1\nprocess.roles=broker\n")
            .expect("written");
        let node = NodeProcess { pid: getpid(), directory: Some(directory.path().to_owned()), arguments: words };
        assert_eq!(node.setting("node.id").as_deref(), Some("7"));
        assert_eq!(node.setting("process.roles").as_deref(), Some("broker"));
        assert_eq!(node.setting("log.dirs"), None);
    }
}
