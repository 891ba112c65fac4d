//! The output of Docker's classic builder, which clients parse. Pure.

use api::image::build_output::Output;
use api::image::{BuildInstruction, BuildLayer};
use docker_types::convert::layer_message;
use docker_types::types::{ErrorDetail, JsonMessage};
use oci::Reference;

use crate::solve::FailureParts;

/// Converts the events of a build whose stages run one at a time.
#[derive(Default)]
pub struct Transcript {
    instructions: u32,
    /// Whether the current instruction is `FROM`, which the builder always reports as cached.
    is_from: bool,
    /// The incomplete last character of standard output and of standard error.
    partial: [Vec<u8>; 2],
}

impl Transcript {
    /// Returns the message for an event, if the classic builder has one.
    pub fn message(&mut self, event: Output) -> Option<JsonMessage> {
        let text = match event {
            Output::Instruction(BuildInstruction { text, total }) => {
                self.instructions += 1;
                self.is_from = text.get(..4).is_some_and(|keyword| keyword.eq_ignore_ascii_case("FROM"));
                format!("Step {}/{total} : {text}\n", self.instructions)
            }
            Output::Ended(end) if end.cached && !self.is_from => " ---> Using cache\n".to_owned(),
            Output::Log(log) if log.stderr => format!("\x1b[91m{}\x1b[0m", decode(&mut self.partial[1], log.text)?),
            Output::Log(log) => decode(&mut self.partial[0], log.text)?,
            Output::Warning(text) => text + "\n",
            Output::Layer(BuildLayer { layer, .. }) => return Some(layer_message(&layer?, false)),
            _ => return None,
        };
        Some(JsonMessage::stream(text))
    }
}

/// Decodes output as UTF-8, and leaves a character that may continue in the next chunk in `partial`.
fn decode(partial: &mut Vec<u8>, chunk: Vec<u8>) -> Option<String> {
    partial.extend(chunk);
    let incomplete = partial.utf8_chunks().last().map_or(0, |last| last.invalid().len());
    let complete: Vec<u8> = partial.drain(..partial.len() - incomplete).collect();
    (!complete.is_empty()).then(|| String::from_utf8_lossy(&complete).into_owned())
}

/// Returns the last lines of a build that produced image `id` with the comma-separated `names`.
pub fn success(id: &str, names: &str) -> Vec<JsonMessage> {
    let short: String = id.trim_start_matches("sha256:").chars().take(12).collect();
    let names = names.split(',').filter_map(|name| name.parse::<Reference>().ok());
    let tagged = names.map(|name| format!("Successfully tagged {}\n", name.familiar()));
    std::iter::once(format!("Successfully built {short}\n")).chain(tagged).map(JsonMessage::stream).collect()
}

/// Returns the last message of a build that failed.
pub fn failure(FailureParts { reason, process, .. }: FailureParts<'_>) -> JsonMessage {
    let Some((command, code)) = process else { return JsonMessage::error(reason) };
    let message = format!("The command '{command}' returned a non-zero code: {code}");
    JsonMessage { error_detail: Some(ErrorDetail { code, message: message.clone() }), ..JsonMessage::error(message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn character_split_across_chunks_stays_intact() {
        let mut partial = Vec::new();
        assert_eq!(decode(&mut partial, b"a\xc3".to_vec()).unwrap(), "a");
        assert_eq!(decode(&mut partial, b"\xa9\xff!".to_vec()).unwrap(), "\u{e9}\u{fffd}!");
    }
}
