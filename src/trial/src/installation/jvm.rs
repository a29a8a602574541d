//! Finds the running ZooKeeper server in `/proc`.

use std::fs;
use std::path::Path;

use tools::java_command_line::CommandLine;

#[derive(Default)]
pub(super) struct Jvm {
    pub flags: Vec<String>,
    /// The hard limit, which a server in the JVM's place would have too.
    pub descriptors_max: Option<u64>,
}

/// Finds the JVM that was started with this configuration file.
pub(super) fn find(config: &Path) -> Option<Jvm> {
    let config = config.canonicalize().ok()?;
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let line = server_command_line(&process.path())?;
        let file = process.path().join("cwd").join(line.arguments.first()?);
        (file.canonicalize().ok()? == config).then(|| Jvm {
            flags: line.flags,
            descriptors_max: descriptors_max(&process.path()),
        })
    })
}

fn descriptors_max(process: &Path) -> Option<u64> {
    let limits = fs::read_to_string(process.join("limits")).ok()?;
    let (_, row) = limits.split_once("Max open files")?;
    row.split_whitespace().nth(1)?.parse().ok()
}

fn server_command_line(process: &Path) -> Option<CommandLine> {
    let is_server = |word: &String| word.starts_with("org.apache.zookeeper.server.");
    let words = strings(&process.join("cmdline")).filter(|words| words.iter().any(is_server))?;
    let environment = strings(&process.join("environ"))?;
    let variable = |name: &str| {
        let value = environment
            .iter()
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().to_owned()
    };
    let line = CommandLine::parse(words.into_iter().skip(1), variable).ok()?;
    is_server(&line.main).then_some(line)
}

fn strings(file: &Path) -> Option<Vec<String>> {
    let bytes = fs::read(file).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    Some(text.split_terminator('\0').map(str::to_owned).collect())
}
