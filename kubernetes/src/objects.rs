//! Reads and writes the objects of one namespace.

use std::fmt::Debug;

use anyhow::Context;
use k8s_openapi::{NamespaceResourceScope, api::core::v1::Secret};
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, Preconditions},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::names::MANAGER;

/// A built-in kind of object that lies in a namespace.
pub trait Kind: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + DeserializeOwned + Debug {}

impl<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + DeserializeOwned + Debug> Kind for K {}

pub struct Objects {
    pub client: Client,
    pub namespace: String,
}

/// Returns the message of an error of the API server, without its other fields.
pub fn plain(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => anyhow::anyhow!(status.message),
        other => other.into(),
    }
}

/// Returns the parameters of an apply that takes its fields over from any other manager.
pub fn forced_apply() -> PatchParams {
    PatchParams::apply(MANAGER).force()
}

/// Returns the text under `key` in a Secret.
pub fn value_of(secret: &Secret, key: &str) -> anyhow::Result<String> {
    let value = secret.data.as_ref().and_then(|data| data.get(key)).filter(|value| !value.0.is_empty());
    let value = value.with_context(|| format!("the Secret {} has no value under the key {key}", secret.name_any()))?;
    String::from_utf8(value.0.clone()).with_context(|| format!("{key} of the Secret {}", secret.name_any()))
}

impl Objects {
    pub fn api<K: Kind>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    pub fn dynamic_api(&self, kind: &ApiResource) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace, kind)
    }

    /// Creates or updates `object`.
    pub async fn apply<K: Kind>(&self, object: Value) -> anyhow::Result<K> {
        let name = object["metadata"]["name"].as_str().context("an object has no name")?;
        self.api().patch(name, &forced_apply(), &Patch::Apply(&object)).await.map_err(plain)
    }

    /// Merges `fields` into `object`, unless another object has taken its name.
    pub async fn patch<K: Kind>(&self, object: &K, mut fields: Value) -> anyhow::Result<()> {
        fields["metadata"]["uid"] = json!(object.uid());
        let patched = self.api::<K>().patch(&object.name_any(), &PatchParams::default(), &Patch::Merge(fields)).await;
        patched.map(drop).map_err(plain)
    }

    /// Deletes `object`, unless another object has taken its name.
    pub async fn delete<K: Kind>(&self, object: &K) -> anyhow::Result<()> {
        let parameters =
            DeleteParams::background().preconditions(Preconditions { uid: object.uid(), resource_version: None });
        self.api::<K>().delete(&object.name_any(), &parameters).await.map(drop).map_err(plain)
    }

    /// Deletes the object `name`, if it exists and `owner` owns it.
    pub async fn delete_owned<K: Kind>(&self, name: &str, owner: Option<String>) -> anyhow::Result<()> {
        let is_owned = |object: &K| object.owner_references().iter().any(|it| Some(&it.uid) == owner.as_ref());
        match self.api::<K>().get_opt(name).await?.filter(is_owned) {
            Some(object) => self.delete(&object).await,
            None => Ok(()),
        }
    }

    /// Returns the Secret `name`, which must exist.
    pub async fn secret(&self, name: &str) -> anyhow::Result<Secret> {
        self.api::<Secret>().get_opt(name).await?.with_context(|| format!("the Secret {name} does not exist"))
    }

    /// Returns the texts under three `keys` of the Secret `name`.
    pub async fn secret_values(&self, name: &str, [first, second, third]: [&str; 3]) -> anyhow::Result<[String; 3]> {
        let secret = self.secret(name).await?;
        Ok([value_of(&secret, first)?, value_of(&secret, second)?, value_of(&secret, third)?])
    }
}
