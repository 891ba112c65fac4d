//! Reads the output of a container that stores no logs. Unlike a log, it cannot be read again after a lost connection.

use api::node::{FollowOutputRequest, LiveOutput, LogsRequest};
use model::Timestamp;
use tonic::Streaming;

use super::lines::LineSplitter;
use super::source::LogSource;
use super::{LogMux, LogReader, ReaderEvent};

/// The output of a container from the time when the stream was opened.
#[derive(Debug)]
pub struct LiveStream(Streaming<LiveOutput>);

impl LiveStream {
    /// Attaches to a container. Returns `None` if it has logs, or on an error, which reading the logs then reports.
    pub async fn open(client: impl Into<LogSource>, container: String) -> Option<Self> {
        let reply = client.into().node.follow_output(FollowOutputRequest { container }).await;
        Some(Self(reply.ok()?.into_inner()))
    }
}

impl LogMux {
    /// Like [`add_reader`](Self::add_reader), but attaches to the container if it stores no logs. To miss no output,
    /// pass a `stream` that was opened before the container started.
    pub fn add_live_reader(
        &mut self,
        client: impl Into<LogSource>,
        request: LogsRequest,
        mut stream: Option<LiveStream>,
    ) {
        let mut reader = self.new_reader(client.into(), request, false);
        tokio::spawn(async move {
            if stream.is_none() {
                stream = LiveStream::open(reader.client.clone(), reader.request.container.clone()).await;
            }
            let Some(stream) = stream else { return reader.run_to_end().await };
            reader.read_live(stream).await;
            reader.send(ReaderEvent::Closed).await;
        });
    }
}

impl LogReader {
    /// Reads until the stream ends or the multiplexer is dropped.
    async fn read_live(&mut self, LiveStream(mut stream): LiveStream) -> Option<()> {
        self.send(ReaderEvent::CaughtUp).await?;
        let mut splitter = LineSplitter::default();
        let mut ended_at = Timestamp::NEVER;
        let mut reported = None;
        loop {
            tokio::select! {
                message = stream.message() => match message.transpose()? {
                    Ok(LiveOutput { at, output: Some(output) }) => {
                        let prefix = format!("{} ", Timestamp(at).to_rfc3339());
                        self.send_lines(splitter.split_with_prefix(&output, &prefix)).await;
                    }
                    Ok(LiveOutput { at, output: None }) => {
                        self.send_lines(std::mem::take(&mut splitter).finish()).await;
                        ended_at = Timestamp(at);
                    }
                    Err(status) => return self.send(ReaderEvent::Failed(status)).await,
                },
                // A short run can end before its start is known.
                changed = self.expected.changed() => changed.ok()?,
            }

            let run = self.expected.borrow().runs.get(&self.request.container).copied()?;
            if run <= ended_at && reported.replace(run) != Some(run) {
                self.send(ReaderEvent::RunFinished(run)).await?;
            }
        }
    }
}
