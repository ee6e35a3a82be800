//! The public KV service over gRPC: messages, deadlines, status codes.

use std::{sync::Arc, time::Duration};

use catalog::role::NamespaceGrant;
use futures::{
    TryFutureExt,
    future::{Either, select},
};
use kv::{
    Clock, Error, SpaceError,
    space::{Mode, Namespace, ScanQuery},
};
use node::PublicKv as Core;
use platform::{clock::SystemClock, stubs::public_kv_server::PublicKv, tls::certificate::CertificateRole};
use proto::wire::{
    self, CompareAndSwapRequest, CompareAndSwapResponse, CreateNamespaceRequest, CreateNamespaceResponse,
    ListNamespacesRequest, ListNamespacesResponse, ListRequest, ListResponse, NamespaceMode, ReadRequest, ReadResponse,
    WriteRequest, WriteResponse,
};
use tonic::{Request, Response, Status, async_trait, metadata::MetadataMap};

use self::Privilege::{Select, Update};
use super::{
    incoming::Caller,
    kv_answers::AnswerBuilder,
    services::{RpcResult, Services},
};

/// How long before its deadline the server fails a call with DEADLINE_EXCEEDED. At the deadline itself, the gRPC
/// transport would fail it with the less helpful CANCELLED.
const BEFORE_THE_TRANSPORT: Duration = Duration::from_millis(20);

/// The default and maximum timeout of a call. It is longer than the kv client's own retries.
const LONGEST_CALL: Duration = Duration::from_secs(20);

fn caller_of<T>(request: &Request<T>) -> Result<&Arc<Caller>, Status> {
    request.extensions().get().ok_or_else(|| Status::internal("an unknown caller"))
}

impl Services {
    fn public_kv(&self) -> Result<Core, Status> {
        self.node.public_kv().ok_or_else(|| {
            Status::unavailable("this node has not found its cluster yet; its log says what it waits for")
        })
    }

    /// Returns the privileges of a request's caller on a namespace. Certificates of admins and nodes have all of them.
    fn privileges<T>(&self, request: &Request<T>, namespace: &str) -> Result<NamespaceGrant, Status> {
        let caller = &caller_of(request)?.subject;
        if caller.role >= CertificateRole::Admin {
            return Ok(NamespaceGrant { select: true, update: true, ..NamespaceGrant::default() });
        }
        Ok(self.admin.gateway()?.namespace_privileges(&caller.name, namespace).unwrap_or_default())
    }

    /// Fails with PERMISSION_DENIED unless the caller has all of `needed` on the namespace, and with
    /// FAILED_PRECONDITION for a write on a standby.
    fn authorize<T>(&self, request: &Request<T>, namespace: &str, needed: &[Privilege]) -> Result<(), Status> {
        let held_privileges = self.privileges(request, namespace)?;
        for (privilege, is_held, name) in
            [(Select, held_privileges.select, "SELECT"), (Update, held_privileges.update, "UPDATE")]
        {
            if needed.contains(&privilege) && !is_held {
                return Err(Status::permission_denied(format!(
                    "permission denied (42501) for namespace {namespace:?}: the certificate's name must be a role that \
                     may log in, with GRANT {name} ON NAMESPACE"
                )));
            }
        }

        if needed.contains(&Update) && self.admin.gateway()?.known_catalog().is_standby() {
            return Err(Status::failed_precondition("the cluster is a standby, and takes no writes (25006)"));
        }
        Ok(())
    }
}

/// A privilege on a namespace.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Privilege {
    Select,
    Update,
}

/// Returns the call's timeout from `grpc-timeout` (digits and a unit), at most `LONGEST_CALL`.
fn call_timeout(metadata: &MetadataMap) -> Result<Duration, Status> {
    let Some(text) = metadata.get("grpc-timeout") else { return Ok(LONGEST_CALL) };
    let parsed = text.to_str().ok().and_then(|text| {
        let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
        let plain = (1..=8).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
        let count: u64 = digits.parse().ok().filter(|_| plain)?;
        Some(match unit {
            "H" => Duration::from_secs(count * 3600),
            "M" => Duration::from_secs(count * 60),
            "S" => Duration::from_secs(count),
            "m" => Duration::from_millis(count),
            "u" => Duration::from_micros(count),
            "n" => Duration::from_nanos(count),
            _ => return None,
        })
    });

    let requested_timeout = parsed.ok_or_else(|| Status::invalid_argument("grpc-timeout is not digits and a unit"))?;
    Ok(requested_timeout.min(LONGEST_CALL))
}

/// Runs `call` with the timeout `patience`. If it is still running just before that time is up, it fails with
/// DEADLINE_EXCEEDED.
async fn with_timeout<T>(patience: Duration, call: impl Future<Output = Result<T, SpaceError>>) -> Result<T, Status> {
    answer_in_time(patience, call.map_err(to_status)).await
}

/// Like [`with_timeout`], for a call that chooses its own status.
async fn answer_in_time<T>(patience: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let own_timeout = patience - BEFORE_THE_TRANSPORT.min(patience / 10);
    match select(std::pin::pin!(call), SystemClock.sleep(own_timeout)).await {
        Either::Left((answer, _)) => answer,
        Either::Right(_) => {
            Err(Status::deadline_exceeded(format!("not done within {patience:?}; a write may be made yet")))
        }
    }
}

pub(super) fn to_status(error: SpaceError) -> Status {
    let text = error.to_string();
    match error {
        SpaceError::Bad(_) => Status::invalid_argument(text),
        SpaceError::NoNamespace(_) => Status::not_found(text),
        SpaceError::OtherMode(_) => Status::already_exists(text),
        SpaceError::NotStrong(..) => Status::failed_precondition(text),
        SpaceError::Kv(error) => match error {
            Error::Conflict { .. }
            | Error::ReadConflict { .. }
            | Error::Aborted
            | Error::Fenced
            | Error::AlreadyExists { .. }
            | Error::RowLocked { .. }
            | Error::LockTimeout
            | Error::Deadlock(_) => Status::aborted(text),
            Error::CommitUnknown(_) => Status::unknown(format!("{text} (SQLSTATE 08007)")),
            Error::Unavailable(_) => Status::unavailable(text),
            Error::DiskFull(_) | Error::QuotaExceeded { .. } | Error::TooLarge(_) => Status::resource_exhausted(text),
            // A bad timestamp can only come from the caller's pagination token.
            Error::BadTimestamp(_) => Status::invalid_argument(text),
            // The scan started too long ago, and the caller has to restart it.
            Error::SnapshotTooOld { .. } => Status::out_of_range(text),
            Error::Corrupt(_) => Status::data_loss(text),
        },
    }
}

fn to_wire(namespace: Namespace) -> wire::Namespace {
    let mode = match namespace.mode {
        Mode::Strong => NamespaceMode::Strong,
        Mode::Eventual => NamespaceMode::Eventual,
    };
    wire::Namespace { name: namespace.name, mode: mode as i32 }
}

#[async_trait]
impl PublicKv for Services {
    async fn create_namespace(&self, request: Request<CreateNamespaceRequest>) -> RpcResult<CreateNamespaceResponse> {
        let patience = call_timeout(request.metadata())?;
        let namespace = request.get_ref().namespace.clone().unwrap_or_default();
        self.authorize(&request, &namespace.name, &[Update])?;

        let mode = match namespace.mode() {
            NamespaceMode::Strong => Mode::Strong,
            NamespaceMode::Eventual => Mode::Eventual,
            NamespaceMode::Unspecified => {
                return Err(Status::invalid_argument("which mode? NAMESPACE_MODE_STRONG or NAMESPACE_MODE_EVENTUAL"));
            }
        };

        let created = with_timeout(patience, self.public_kv()?.create(&namespace.name, mode)).await?;
        Ok(Response::new(CreateNamespaceResponse { namespace: Some(to_wire(created)) }))
    }

    async fn list_namespaces(&self, request: Request<ListNamespacesRequest>) -> RpcResult<ListNamespacesResponse> {
        let all_namespaces = with_timeout(call_timeout(request.metadata())?, self.public_kv()?.list()).await?;
        let mut namespaces = Vec::new();
        for namespace in all_namespaces {
            let held_privileges = self.privileges(&request, &namespace.name)?;
            if held_privileges.select || held_privileges.update {
                namespaces.push(to_wire(namespace));
            }
        }
        Ok(Response::new(ListNamespacesResponse { namespaces }))
    }

    async fn read(&self, request: Request<ReadRequest>) -> RpcResult<ReadResponse> {
        let patience = call_timeout(request.metadata())?;
        self.authorize(&request, &request.get_ref().namespace, &[Select])?;
        let answer = AnswerBuilder::new(self.public_kv()?, caller_of(&request)?);
        let ReadRequest { namespace, keys } = request.get_ref();
        answer_in_time(patience, answer.read(self.node.client(), namespace, keys)).await
    }

    async fn write(&self, request: Request<WriteRequest>) -> RpcResult<WriteResponse> {
        let patience = call_timeout(request.metadata())?;
        self.authorize(&request, &request.get_ref().namespace, &[Update])?;
        let WriteRequest { namespace, changes } = request.into_inner();
        let changes: Vec<_> = changes.into_iter().map(|c| (c.key, c.value)).collect();
        with_timeout(patience, self.public_kv()?.write(&namespace, &changes)).await?;
        Ok(Response::new(WriteResponse {}))
    }

    async fn compare_and_swap(&self, request: Request<CompareAndSwapRequest>) -> RpcResult<CompareAndSwapResponse> {
        let patience = call_timeout(request.metadata())?;
        self.authorize(&request, &request.get_ref().namespace, &[Select, Update])?;
        let answer = AnswerBuilder::new(self.public_kv()?, caller_of(&request)?);
        answer_in_time(patience, answer.swap(request.get_ref())).await
    }

    async fn list(&self, request: Request<ListRequest>) -> RpcResult<ListResponse> {
        let patience = call_timeout(request.metadata())?;
        self.authorize(&request, &request.get_ref().namespace, &[Select])?;
        let caller = Arc::clone(caller_of(&request)?);
        let ListRequest { namespace, start_key, end_key, limit, reverse, keys_only, token } = request.into_inner();
        let query = ScanQuery { start: start_key, end: end_key, limit: limit as usize, reverse, keys_only, token };
        answer_in_time(patience, AnswerBuilder::new(self.public_kv()?, &caller).list(&namespace, &query)).await
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn deadlines_are_read_and_bounded() {
        let read = |text: &'static str| {
            let mut metadata = MetadataMap::new();
            metadata.insert("grpc-timeout", tonic::metadata::MetadataValue::from_static(text));
            call_timeout(&metadata)
        };
        assert_eq!(read("250m").unwrap(), Duration::from_millis(250));
        assert_eq!(read("3S").unwrap(), Duration::from_secs(3));
        assert_eq!(read("99999999H").unwrap(), LONGEST_CALL);
        for bad in ["", "m", "-1m", "+1m", "123456789m", "1x"] {
            assert!(read(bad).is_err(), "{bad}");
        }
        assert_eq!(call_timeout(&MetadataMap::new()).unwrap(), LONGEST_CALL);
    }

    #[test]
    fn every_refusal_has_its_code() {
        let code = |e: Error| to_status(e.into()).code();
        assert_eq!(code(Error::CommitUnknown("x".into())), tonic::Code::Unknown);
        assert!(to_status(Error::CommitUnknown("x".into()).into()).message().ends_with("(SQLSTATE 08007)"));
        assert_eq!(code(Error::Conflict { key: Bytes::new() }), tonic::Code::Aborted);
        assert_eq!(code(Error::Unavailable("x".into())), tonic::Code::Unavailable);
        assert_eq!(to_status(SpaceError::NoNamespace("x".into())).code(), tonic::Code::NotFound);
        assert_eq!(to_status(SpaceError::Bad("x".into())).code(), tonic::Code::InvalidArgument);
    }
}
