//! Errors of the tool.

use std::io;

/// The reason why a run has no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BenchError {
    /// An option is invalid, or refers to something that cannot be used.
    #[error("{0}")]
    Options(String),
    /// An operation on a connection, process or file failed.
    #[error("{address}: {operation}: {source}")]
    Io {
        /// Address or name of the broker, process or file involved.
        address: String,
        /// The failed operation.
        operation: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// A response violates the protocol, or this tool cannot use it.
    #[error("{address}: {message}")]
    Protocol {
        /// Address or name of the broker, process or file involved.
        address: String,
        /// Description of the protocol violation.
        message: String,
    },
    /// A response has an error code.
    #[error("{operation} failed: {code}")]
    Refused {
        /// The refused request, and the resource that it was about.
        operation: String,
        /// The error code in the response.
        code: millrace_types::ErrorCode,
    },
    /// The cluster did not reach the expected state before the timeout.
    #[error("timed out after {seconds} s: {what}")]
    Timeout {
        /// The expected state.
        what: String,
        /// The time limit.
        seconds: u64,
    },
    /// The client library failed.
    #[error("client: {0}")]
    Client(#[from] millrace_client::ClientError),
    /// A thread of the load generator panicked.
    #[error("a worker panicked")]
    Worker,
    /// This number of runs had errors. The report has already been written.
    #[error("{0} runs had faults, so their figures do not count")]
    Faults(usize),
    /// The checker found anomalies in a history. They have already been printed.
    #[error("the history has anomalies, or the cluster has not recovered")]
    Anomalies,
    /// A report could not be written.
    #[error("cannot write {path}: {source}")]
    Report {
        /// The file.
        path: String,
        /// The system's error.
        source: io::Error,
    },
}
