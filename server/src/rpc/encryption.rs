//! The public service `Encryption`, behind `flaredb ctl encryption`.

use platform::{
    admin_api::{Keys, KeysRequest, encryption_server::Encryption},
    clock::on_thread,
};
use proto::wire::DiskRoom;
use tonic::{Request, Response, Status, async_trait};

use super::services::{RpcResult, Services};
use crate::storage::Storage;

impl Services {
    /// Runs `change` on a thread of its own, and returns the keys as they are then.
    async fn change_keys(&self, change: fn(&Storage) -> anyhow::Result<()>) -> RpcResult<Keys> {
        let server = self.server.upgrade().ok_or_else(|| Status::unavailable("the node has stopped"))?;
        let keys = on_thread(move || change(&server.storage).and_then(|()| server.storage.list_keys())).await;
        keys.map(Response::new).map_err(|error| Status::failed_precondition(format!("{error:#}")))
    }

    /// Fails if the store cannot afford to write files again.
    fn check_disk_room(&self) -> Result<(), Status> {
        if self.node.store_handle().disk_room() != DiskRoom::Enough {
            return Err(Status::failed_precondition("the store's disk is nearly full: make room first"));
        }
        Ok(())
    }
}

#[async_trait]
impl Encryption for Services {
    async fn list_keys(&self, _: Request<KeysRequest>) -> RpcResult<Keys> {
        self.change_keys(|_| Ok(())).await
    }
    async fn rotate_master_key(&self, _: Request<KeysRequest>) -> RpcResult<Keys> {
        self.change_keys(Storage::rotate_master_key).await
    }
    async fn rotate_data_key(&self, _: Request<KeysRequest>) -> RpcResult<Keys> {
        self.check_disk_room()?;
        self.change_keys(Storage::rotate_data_key).await
    }
    async fn retire_data_keys(&self, _: Request<KeysRequest>) -> RpcResult<Keys> {
        self.check_disk_room()?;
        self.change_keys(Storage::retire_data_keys).await
    }
}
