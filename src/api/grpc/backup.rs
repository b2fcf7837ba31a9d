//! `rookery.admin.v1.BackupService`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use rookery_engine::clock;
use rookery_engine::domain::catalog::Command;
use rookery_engine::domain::last_backup::LastBackup;
use rookery_engine::store::Feature;
use rookery_proto::rookery::admin::v1::{self as pb, backup_service_server::BackupService};
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::request::{Backend, Call, accept};
use crate::api::error::ApiError;
use crate::api::operators::Operators;

/// Maximum size of one streamed chunk.
const CHUNK_BYTES: usize = 256 * 1024;

/// If the snapshot takes longer than this, the response starts without it, because only streams outlast the server's
/// call timeout.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(5);

type BackupChunks = Pin<Box<dyn Stream<Item = Result<pb::BackupChunk, Status>> + Send>>;

pub struct BackupApi {
    backend: Backend,
}

impl BackupApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl BackupService for BackupApi {
    type CreateStream = BackupChunks;

    async fn create(
        &self,
        request: Request<pb::CreateBackupRequest>,
    ) -> Result<Response<Self::CreateStream>, Status> {
        let (call, pb::CreateBackupRequest { queues }) = accept(request)?;
        let mut starting = Box::pin(start(Arc::clone(&self.backend.operators), call, queues));
        Ok(Response::new(match timeout(RESPONSE_WAIT_MAX, &mut starting).await {
            Ok(started) => started?,
            Err(_elapsed) => Box::pin(stream::once(starting).try_flatten()),
        }))
    }

    async fn record(
        &self,
        request: Request<pb::RecordBackupRequest>,
    ) -> Result<Response<pb::RecordBackupResponse>, Status> {
        let (_, pb::RecordBackupRequest { is_incomplete }) = accept(request)?;
        let catalog = &self.backend.catalog;
        if catalog.supports(Feature::BACKUP_RECORDS) {
            let backup = LastBackup { at: clock::now(), is_incomplete };
            catalog.propose(Command::RecordBackup(backup)).await.map_err(ApiError::from)?;
        }
        Ok(Response::new(pb::RecordBackupResponse {}))
    }
}

/// Takes a snapshot, and returns the stream of the backup's chunks.
async fn start(operators: Arc<dyn Operators>, call: Call, queues: bool) -> Result<BackupChunks, Status> {
    let (log_index, file) = operators.backup().await.map_err(Status::unavailable)?;
    tracing::info!(log_index, queues, subject = %call.caller.token.id, "Create backup");
    let chunks = stream::try_unfold((File::from_std(file), log_index), |(mut file, log_index)| async move {
        let mut data = BytesMut::with_capacity(CHUNK_BYTES);
        file.read_buf(&mut data)
            .await
            .map_err(|error| Status::unavailable(format!("the snapshot cannot be read: {error}")))?;
        let chunk = pb::BackupChunk { data: data.freeze(), log_index };
        Ok((!chunk.data.is_empty()).then_some((chunk, (file, 0))))
    });
    let rest = queues.then(|| operators.queue_backup());
    let rest = stream::try_unfold(rest, |mut rest| async move {
        let Some(queues) = &mut rest else { return Ok(None) };
        let next = queues.next().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok::<_, Status>(next.map(|bytes| (stream::iter(cut(bytes).map(Ok)), rest)))
    });
    Ok(Box::pin(chunks.chain(rest.try_flatten())))
}

fn cut(mut bytes: Bytes) -> impl Iterator<Item = pb::BackupChunk> {
    std::iter::from_fn(move || {
        let data = bytes.split_to(bytes.len().min(CHUNK_BYTES));
        (!data.is_empty()).then_some(pb::BackupChunk { data, log_index: 0 })
    })
}
