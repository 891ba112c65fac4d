//! Parses the flags and arguments of one instruction, without expanding variables.

use oci::manifest::Healthcheck;

use super::device::Device;
use super::healthcheck;
use super::lexer::{self, Heredoc, json_form};
use super::suggest::hint;
use super::{Reason, Span};

/// An instruction of a stage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instruction {
    pub span: Span,
    /// The instruction's text, with continuation lines joined.
    pub text: String,
    pub kind: Kind,
}

/// The type and parsed arguments of an instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    From { image: String, platform: Option<String>, name: Option<String> },
    Arg(Vec<Arg>),
    Run(Run),
    Copy(Copy),
    Env(Vec<(String, String)>),
    Label(Vec<(String, String)>),
    Cmd(Command),
    Entrypoint(Command),
    Expose(Vec<String>),
    Healthcheck(Healthcheck),
    Onbuild(String),
    Stopsignal(String),
    Shell(Vec<String>),
    User(String),
    Volume(Vec<String>),
    Workdir(String),
    Maintainer(String),
}

/// A variable declared by ARG.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arg {
    pub name: String,
    /// The value to use if the caller passes no build argument.
    pub default: Option<String>,
}

/// A command in exec form or shell form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Exec form: the arguments as a JSON array.
    Exec(Vec<String>),
    /// Shell form: a command line for the shell.
    Shell(String),
}

/// The arguments of a RUN instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub command: Command,
    /// The unparsed `--mount` values.
    pub mounts: Vec<String>,
    /// The `--network` mode.
    pub network: Option<String>,
    /// The `--security` mode.
    pub security: Option<String>,
    /// The `--device` values.
    pub devices: Vec<Device>,
    /// The heredocs that follow the instruction.
    pub heredocs: Vec<Heredoc>,
}

/// The arguments of a COPY or ADD instruction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copy {
    /// Whether this is ADD, which extracts archives and downloads URLs.
    pub is_add: bool,
    /// The `--from` value.
    pub from: Option<String>,
    /// The `--chown` value.
    pub chown: Option<String>,
    /// The `--chmod` value.
    pub chmod: Option<String>,
    /// Whether `--link` is set.
    pub link: bool,
    /// Whether `--parents` is set.
    pub parents: bool,
    /// The `--exclude` patterns.
    pub exclude: Vec<String>,
    /// The `--checksum` value.
    pub checksum: Option<String>,
    /// Whether `--keep-git-dir` is set.
    pub keep_git_dir: bool,
    /// The `--unpack` value. By default, archives from the context are extracted and archives from URLs are not.
    pub unpack: Option<bool>,
    pub sources: Vec<String>,
    pub destination: String,
    /// Inline source files given as heredocs.
    pub heredocs: Vec<Heredoc>,
}

const NAMES: [&str; 18] = [
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];

/// Parses an ONBUILD trigger that is stored in an image config.
pub fn parse_trigger(text: &str, span: Span) -> Result<Instruction, Reason> {
    let (_, lines) = lexer::split(text.as_bytes()).map_err(|error| error.message)?;
    let [line] = <[lexer::Line; 1]>::try_from(lines).map_err(|_| "it must be exactly one instruction")?;
    Ok(Instruction { span, kind: parse(&line.text, line.heredocs, '\\')?, text: line.text })
}

/// Parses one instruction.
pub(super) fn parse(text: &str, heredocs: Vec<Heredoc>, escape: char) -> Result<Kind, Reason> {
    let (name, rest) = lexer::split_keyword(text);
    let name = name.to_ascii_uppercase();
    if !NAMES.contains(&name.as_str()) {
        let written = lexer::split_keyword(text).0;
        let invisible = model::text::invisible_hint(written);
        return Err(format!("unknown instruction: {written}{}{invisible}", hint(&name, &NAMES)));
    }
    if name == "HEALTHCHECK" {
        return Ok(Kind::Healthcheck(healthcheck::parse(rest, escape)?));
    }

    // An ONBUILD trigger is stored as text, and is evaluated only when a later build runs it.
    if name == "ONBUILD" {
        return trigger(rest, &heredocs).map(Kind::Onbuild);
    }

    let (flags, rest) = lexer::flags(rest, escape);
    let mut flags = Flags { name: &name, flags };
    let kind = with_flags(&name, &mut flags, rest, heredocs, escape)?;
    flags.reject_unknown()?;
    Ok(kind)
}

fn with_flags(
    name: &str,
    flags: &mut Flags<'_>,
    rest: &str,
    heredocs: Vec<Heredoc>,
    escape: char,
) -> Result<Kind, Reason> {
    if rest.is_empty() && !matches!(name, "RUN" | "CMD" | "ENTRYPOINT") {
        return Err(format!("{name} needs an argument"));
    }

    Ok(match name {
        "FROM" => from(flags, rest)?,
        "ARG" => Kind::Arg(args(rest, escape)?),
        "RUN" => Kind::Run(run(flags, rest, heredocs)?),
        "COPY" | "ADD" => Kind::Copy(copy(name, flags, rest, heredocs, escape)?),
        "ENV" => Kind::Env(pairs(name, rest, escape)?),
        "LABEL" => Kind::Label(pairs(name, rest, escape)?),
        "CMD" => Kind::Cmd(command(rest)?),
        "ENTRYPOINT" => Kind::Entrypoint(command(rest)?),
        "EXPOSE" => Kind::Expose(super::expand::split(rest, escape)),
        "STOPSIGNAL" => Kind::Stopsignal(rest.to_owned()),
        "SHELL" => match json_form(rest)? {
            Some(shell) if !shell.is_empty() => Kind::Shell(shell),
            _ => return Err("SHELL requires the arguments to be in JSON form".to_owned()),
        },
        "USER" => Kind::User(rest.to_owned()),
        "VOLUME" => match json_form(rest)? {
            Some(paths) if paths.is_empty() => return Err("VOLUME needs an argument".to_owned()),
            Some(paths) => Kind::Volume(paths.iter().map(|path| path.trim().to_owned()).collect()),
            None => Kind::Volume(super::expand::split(rest, escape)),
        },
        "WORKDIR" => Kind::Workdir(rest.to_owned()),
        _ => Kind::Maintainer(rest.to_owned()),
    })
}

/// The flags of an instruction that the parser has not consumed yet.
struct Flags<'a> {
    name: &'a str,
    flags: Vec<lexer::Flag>,
}

impl Flags<'_> {
    fn take_all(&mut self, name: &str) -> Result<Vec<String>, Reason> {
        let mut values = Vec::new();
        let mut kept = Vec::new();
        for (flag, value) in std::mem::take(&mut self.flags) {
            match (flag == name, value) {
                (true, Some(value)) => values.push(value),
                (true, None) => return Err(format!("missing a value on flag: --{name}")),
                (false, value) => kept.push((flag, value)),
            }
        }
        self.flags = kept;
        Ok(values)
    }

    fn take_one(&mut self, name: &str) -> Result<Option<String>, Reason> {
        let mut values = self.take_all(name)?;
        if values.len() > 1 {
            return Err(format!("duplicate flag specified: --{name}"));
        }
        Ok(values.pop().filter(|value| !value.is_empty()))
    }

    fn take_bool(&mut self, name: &str) -> Result<Option<bool>, Reason> {
        let Some(at) = self.flags.iter().position(|(flag, _)| flag == name) else { return Ok(None) };
        match self.flags.remove(at).1.map(|value| value.to_ascii_lowercase()).as_deref() {
            None | Some("true") => Ok(Some(true)),
            Some("false") => Ok(Some(false)),
            Some(other) => Err(format!("expecting boolean value for flag --{name}, not {other:?}")),
        }
    }

    fn reject_unknown(&self) -> Result<(), Reason> {
        let known: &[&str] = match self.name {
            "FROM" => &["platform"],
            "RUN" => &["mount", "network", "security", "device"],
            "COPY" => &["from", "chown", "chmod", "link", "parents", "exclude"],
            "ADD" => &["chown", "chmod", "link", "exclude", "checksum", "keep-git-dir", "unpack"],
            _ => &[],
        };
        match self.flags.first() {
            None => Ok(()),
            Some((flag, _)) => Err(format!("unknown flag: --{flag} for {}{}", self.name, hint(flag, known))),
        }
    }
}

fn from(flags: &mut Flags<'_>, rest: &str) -> Result<Kind, Reason> {
    let words: Vec<&str> = rest.split_whitespace().collect();
    let (image, name) = match words.as_slice() {
        [image] => (image, None),
        [image, word, name] if word.eq_ignore_ascii_case("as") => (image, Some(name.to_ascii_lowercase())),
        _ => return Err("FROM requires either one or three arguments: FROM IMAGE [AS NAME]".to_owned()),
    };

    if let Some(name) = &name {
        let valid = name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_.".contains(&b));
        if !valid {
            return Err(format!(
                "invalid name for build stage: {name:?}: it must start with a letter and contain only letters, digits, '-', '_' and '.'"
            ));
        }
    }
    Ok(Kind::From { image: (*image).to_owned(), platform: flags.take_one("platform")?, name })
}

fn args(rest: &str, escape: char) -> Result<Vec<Arg>, Reason> {
    let mut args = Vec::new();
    for word in super::expand::split(rest, escape) {
        let (name, default) = match word.split_once('=') {
            Some((name, default)) => (name.to_owned(), Some(default.to_owned())),
            None => (word, None),
        };
        if name.is_empty() {
            return Err("ARG names can not be blank".to_owned());
        }
        args.push(Arg { name, default });
    }
    Ok(args)
}

fn run(flags: &mut Flags<'_>, rest: &str, heredocs: Vec<Heredoc>) -> Result<Run, Reason> {
    let mounts = flags.take_all("mount")?;
    let network = flags.take_one("network")?;
    if let Some(other) = network.as_deref().filter(|network| !["default", "none", "host"].contains(network)) {
        return Err(format!("invalid network mode {other:?}: expected default, none or host"));
    }

    let security = flags.take_one("security")?;
    if let Some(other) = security.as_deref().filter(|mode| !["sandbox", "insecure"].contains(mode)) {
        return Err(format!("--security value {other:?} is not valid: expected sandbox or insecure"));
    }

    let devices = flags.take_all("device")?.iter().map(|text| Device::parse(text)).collect::<Result<_, _>>()?;
    let command = if heredocs.is_empty() { command(rest)? } else { Command::Shell(rest.to_owned()) };
    Ok(Run { command, mounts, network, security, devices, heredocs })
}

fn copy(name: &str, flags: &mut Flags<'_>, rest: &str, heredocs: Vec<Heredoc>, escape: char) -> Result<Copy, Reason> {
    let is_add = name == "ADD";
    let mut copy = Copy {
        is_add,
        chown: flags.take_one("chown")?,
        chmod: flags.take_one("chmod")?,
        link: flags.take_bool("link")?.unwrap_or(false),
        exclude: flags.take_all("exclude")?,
        ..Copy::default()
    };

    if is_add {
        copy.checksum = flags.take_one("checksum")?;
        copy.keep_git_dir = flags.take_bool("keep-git-dir")?.unwrap_or(false);
        copy.unpack = flags.take_bool("unpack")?;
    } else {
        copy.from = flags.take_one("from")?;
        copy.parents = flags.take_bool("parents")?.unwrap_or(false);
    }

    let mut words = match json_form(rest)? {
        Some(words) => words,
        None => lexer::join_heredoc_markers(rest.split_whitespace().map(str::to_owned).collect()),
    };
    copy.destination = words.pop().unwrap_or_default();
    if words.is_empty() {
        return Err(format!(
            "{name} requires at least two arguments, but only one was provided. Destination could not be determined"
        ));
    }

    if is_heredoc_marker(&copy.destination, &heredocs, escape) {
        return Err(format!("{name} cannot accept a heredoc as a destination"));
    }

    words.retain(|word| !is_heredoc_marker(word, &heredocs, escape));
    copy.sources = words;
    copy.heredocs = heredocs;
    Ok(copy)
}

fn is_heredoc_marker(word: &str, heredocs: &[Heredoc], escape: char) -> bool {
    !heredocs.is_empty() && !lexer::heredoc_markers(word, escape).is_empty()
}

/// Parses a command. As in Docker, text that is not a JSON array is treated as shell form.
fn command(text: &str) -> Result<Command, Reason> {
    Ok(json_form(text)?.map_or_else(|| Command::Shell(text.to_owned()), Command::Exec))
}

/// Parses `KEY=VALUE …`, or the legacy form `KEY rest of the line`.
fn pairs(name: &str, text: &str, escape: char) -> Result<Vec<(String, String)>, Reason> {
    let words = super::expand::split(text, escape);
    if is_legacy(&words) {
        let (key, value) =
            text.split_once(char::is_whitespace).ok_or_else(|| format!("{name} must have two arguments"))?;
        return Ok(vec![(key.to_owned(), value.trim().to_owned())]);
    }

    let pair = |word: &String| {
        let (key, value) =
            word.split_once('=').ok_or_else(|| format!("can't find = in {word:?}, must be of the form: name=value"))?;
        if key.is_empty() {
            return Err(format!("{name} names can not be blank"));
        }
        Ok((key.to_owned(), value.to_owned()))
    };
    words.iter().map(pair).collect()
}

/// Returns whether the arguments of ENV or LABEL use the legacy `KEY VALUE` form without `=`.
pub(super) fn is_legacy(words: &[String]) -> bool {
    !words.first().is_some_and(|word| word.contains('='))
}

/// Validates an ONBUILD trigger and returns the text to store, including its heredocs.
fn trigger(text: &str, heredocs: &[Heredoc]) -> Result<String, Reason> {
    let name = lexer::split_keyword(text).0.to_ascii_uppercase();
    match name.as_str() {
        "ONBUILD" => return Err("chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed".to_owned()),
        "FROM" | "MAINTAINER" => return Err(format!("{name} isn't allowed as an ONBUILD trigger")),
        "" => return Err("ONBUILD needs an argument".to_owned()),
        _ => {}
    }
    let mut kept = text.to_owned();
    for heredoc in heredocs {
        kept.push_str(&format!("\n{}{}", heredoc.content, heredoc.name));
    }
    Ok(kept)
}
