//! Where an operator's master keys come from: a file, or the output of a command.
//!
//! Both have one key a line, as 64 hexadecimal digits. The first is the current key. The others are earlier ones, with
//! which a crash in the middle of a rotation does no harm. A command lets any key service work through its own client.

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, Stdio},
    sync::mpsc,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
pub use raftstore::encryption::{Key, MasterKeys, UnsealError, UnsealedFile};
use rustix::process::{Pid, Signal, kill_process_group};
use zeroize::Zeroizing;

/// How long a key command may run. One that hangs would otherwise hold up a start for ever.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The most that is read from a source, in bytes: about 60 keys. `/dev/urandom` is no key file.
const MAX_TEXT_BYTES: usize = 4096;

/// A source of master keys. It is asked anew at each [`KeySource::read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file.
    File(PathBuf),
    /// A command line for `sh -c`, which prints the keys.
    Command(String),
}

/// A command line may hold a token, so it is not shown.
impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeySource::File(path) => write!(f, "the key file {}", path.display()),
            KeySource::Command(_) => f.write_str("the output of the key command"),
        }
    }
}

impl KeySource {
    /// Returns the source that one of two flags names, if any. Fails if both are set.
    pub fn from_flags(file: Option<PathBuf>, command: Option<String>) -> anyhow::Result<Option<KeySource>> {
        ensure!(file.is_none() || command.is_none(), "a key file and a key command exclude each other");
        Ok(file.map(KeySource::File).or(command.map(KeySource::Command)))
    }

    /// Reads the keys, which blocks for up to a minute. Errors never show what was read.
    pub fn read(&self) -> anyhow::Result<MasterKeys> {
        let text = match self {
            KeySource::File(path) => {
                File::open(path).and_then(read_text).with_context(|| format!("{self} cannot be read"))?
            }
            KeySource::Command(command) => run_command(command, COMMAND_TIMEOUT)?,
        };
        parse_keys(&text).with_context(|| {
            format!("{self} must hold 64 hexadecimal digits a line, as `openssl rand -hex 32` prints them")
        })
    }
}

/// Reads up to one byte more than [`MAX_TEXT_BYTES`].
fn read_text(source: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut text = Zeroizing::new(Vec::with_capacity(2 * MAX_TEXT_BYTES));
    source.take(MAX_TEXT_BYTES as u64 + 1).read_to_end(&mut text)?;
    Ok(text)
}

/// Returns what a command prints. Its error messages go to this process's standard error.
fn run_command(command: &str, timeout: Duration) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped()).process_group(0);
    let mut child = shell.spawn().context("the key command cannot be started")?;
    let process_group = Pid::from_child(&child);

    let (sender, receiver) = mpsc::channel();
    let wait_for_child = move || {
        let text = read_text(child.stdout.take().expect("the output is piped"));
        // After a timeout nobody receives the result.
        let _ = sender.send((text, child.wait()));
    };
    let thread = std::thread::Builder::new().name("key-command".into());
    thread.spawn(wait_for_child).context("the key command cannot be awaited")?;

    let Ok((text, status)) = receiver.recv_timeout(timeout) else {
        // The command may have ended just now.
        let _ = kill_process_group(process_group, Signal::KILL);
        bail!("the key command has not ended after {} s", timeout.as_secs());
    };
    let status = status.context("the key command cannot be awaited")?;
    ensure!(status.success(), "the key command has failed with {status}");
    text.context("the output of the key command cannot be read")
}

fn parse_keys(bytes: &[u8]) -> anyhow::Result<MasterKeys> {
    ensure!(bytes.len() <= MAX_TEXT_BYTES, "it has more than {MAX_TEXT_BYTES} bytes");
    let text = crate::text::decode(bytes)?;

    let mut keys = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        // Files that were joined keep their byte order marks.
        for (index, digits) in line.trim_start_matches('\u{feff}').split_whitespace().enumerate() {
            let place = if index == 0 { "" } else { ", behind its key" };
            keys.push(parse_key(digits).with_context(|| format!("line {number}{place}"))?);
        }
    }

    let mut keys = keys.into_iter();
    Ok(MasterKeys { current: keys.next().context("it is empty")?, previous: keys.collect() })
}

fn parse_key(digits: &str) -> anyhow::Result<Key> {
    if let Some(at) = digits.chars().position(|digit| !digit.is_ascii_hexdigit()) {
        bail!("character {} is no hexadecimal digit; comments, quotes and base64 are not read", at + 1);
    }

    let mut bytes = Zeroizing::new([0; Key::BYTES]);
    ensure!(hex::decode_to_slice(digits, &mut bytes[..]).is_ok(), "there are {} digits", digits.len());
    Ok(Key::new(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_is_the_current_key() {
        let keys = KeySource::Command(format!("echo {}; echo {}", "01".repeat(32), "Ab".repeat(32))).read().unwrap();
        assert_eq!(keys.current.as_bytes(), &[1; 32]);
        assert_eq!(Vec::from_iter(keys.previous.iter().map(Key::as_bytes)), [&[0xab; 32]]);
    }

    #[test]
    fn a_saved_file_gives_its_keys_or_names_the_cause() {
        let [current, previous] = ["01", "ab"].map(|byte| byte.repeat(32));
        let marked = format!("\u{feff}{current}\r\n\u{feff}{previous}\u{a0}\r\n\r\n");
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [marked.as_bytes(), &utf16] {
            let keys = parse_keys(bytes).unwrap();
            assert_eq!(keys.current.as_bytes(), &[1; 32]);
            assert_eq!(Vec::from_iter(keys.previous.iter().map(Key::as_bytes)), [&[0xab; 32]]);
        }

        for (bytes, cause) in [
            (format!("{current}\n{}", &previous[1..]).into_bytes(), "line 2: there are 63 digits"),
            (format!("0x{current}").into_bytes(), "line 1: character 2 is no hexadecimal digit"),
            (format!("{current} # 2026").into_bytes(), "line 1, behind its key: "),
            (vec![0xab; 32], "binary"),
            (utf16[2..130].to_vec(), "UTF-16"),
            (b"\n".to_vec(), "empty"),
        ] {
            let error = format!("{:#}", parse_keys(&bytes).err().unwrap());
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn errors_show_no_secret() {
        let key = "5e".repeat(32);
        for (command, reason) in [
            (format!("echo {key}; exit 3"), "exit status: 3"),
            (format!("echo {key}0"), "64 hexadecimal digits"),
            (format!("echo {key} 5e5e"), "64 hexadecimal digits"),
            ("true".to_owned(), "64 hexadecimal digits"),
        ] {
            let error = format!("{:#}", KeySource::Command(command).read().unwrap_err());
            assert!(error.contains(reason) && !error.contains("5e5e"), "{error}");
        }
        assert!(KeySource::File("/dev/zero".into()).read().is_err());
    }

    #[test]
    fn a_command_that_hangs_is_ended() {
        let error = run_command("sleep 600", Duration::from_millis(10)).err().unwrap();
        assert!(error.to_string().contains("has not ended"), "{error}");
    }
}
