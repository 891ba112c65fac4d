//! The progress messages of pull, push, import, load and build.

use serde::Serialize;
use serde_json::Value;

use super::is_default;

/// One line of a progress stream.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JsonMessage {
    /// Text that the client prints unchanged.
    #[serde(skip_serializing_if = "is_default")]
    pub stream: String,
    #[serde(skip_serializing_if = "is_default")]
    pub status: String,
    /// If set, the message replaces the previous message with the same `id`.
    #[serde(skip_serializing_if = "is_default")]
    pub progress_detail: Option<ProgressDetail>,
    /// `progress_detail` as a bar, which scripts print.
    #[serde(skip_serializing_if = "is_default")]
    pub progress: String,
    /// The layer or tag that `status` describes.
    #[serde(skip_serializing_if = "is_default")]
    pub id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub error_detail: Option<ErrorDetail>,
    #[serde(skip_serializing_if = "is_default")]
    pub error: String,
    /// A result for programs, such as the ID of a built image.
    #[serde(skip_serializing_if = "is_default")]
    pub aux: Option<Value>,
}

/// The progress of a transfer, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct ProgressDetail {
    #[serde(skip_serializing_if = "is_default")]
    pub current: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub total: u64,
}

/// The error that ends a progress stream.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct ErrorDetail {
    /// The exit code of a failed build step.
    #[serde(skip_serializing_if = "is_default")]
    pub code: i32,
    pub message: String,
}

impl JsonMessage {
    /// Creates a message that the client prints on a separate line.
    pub fn status(text: impl Into<String>) -> Self {
        Self { status: text.into(), ..Self::default() }
    }

    /// Creates a message that the client prints without adding a newline.
    pub fn stream(text: impl Into<String>) -> Self {
        Self { stream: text.into(), ..Self::default() }
    }

    /// Creates the last message of a failed operation. Some clients read only `error`, others only `errorDetail`.
    pub fn error(text: impl Into<String>) -> Self {
        let error = text.into();
        Self { error_detail: Some(ErrorDetail { code: 0, message: error.clone() }), error, ..Self::default() }
    }

    /// Creates a message that the client does not print.
    pub fn aux(value: Value) -> Self {
        Self { aux: Some(value), ..Self::default() }
    }
}
