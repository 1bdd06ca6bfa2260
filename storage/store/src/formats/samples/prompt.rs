//! Samples of the commands for prompts, which contain a prompt's records.

use holdline_model::prompt::*;
use holdline_model::{Command, Millis};

pub(super) fn commands() -> [(&'static str, Command); 2] {
    let prompt = PromptRecord {
        tenant: "a".into(),
        name: "b".into(),
        hash: [7; 32],
        bytes: 3,
        upload: 4,
        uploaded_at: Millis(5),
    };
    [
        ("stage_prompt", PromptCommand::Stage { prompt, index: 2, chunk: PromptChunk("c".into()) }),
        ("remove_prompt", PromptCommand::Remove { tenant: "a".into(), name: "b".into() }),
    ]
    .map(|(name, command)| (name, Command::Prompt(Box::new(command))))
}
