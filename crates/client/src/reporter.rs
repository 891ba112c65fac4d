//! How a long operation on the cluster shows its progress.

/// Receives the progress of an operation. `kind` and `name` identify an object, such as `Volume` and `data`.
pub trait Reporter {
    /// Reports what is happening to an object.
    fn working(&self, kind: &str, name: &str, state: &str);
    /// Reports the result for an object.
    fn done(&self, kind: &str, name: &str, result: &str);
    /// Reports a problem that does not stop the operation.
    fn warn(&self, message: &str);
}
