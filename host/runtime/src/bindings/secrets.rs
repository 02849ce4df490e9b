//! `wasmcloud:secrets`: the secrets that the actor's manifest gives it, and no others.
//!
//! A handle belongs to the invocation that got it, so that a reused instance sees secrets that were changed meanwhile.

use std::convert::Infallible;

use wasmtime::component::{ComponentType, Lift, Lower};
use weft_engine::engine::Abi;
use weft_observability::metrics::Operation;
use weft_secrets::Secret;

use super::function::{Interface, begin_async, define, handle, method, plain, resource};
use super::operation::observed;
use crate::invocation::Invocation;

#[derive(Debug, ComponentType, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
    #[component(name = "not-found")]
    NotFound,
}

/// Why an actor does not get a secret, for operators.
#[derive(Debug, thiserror::Error)]
enum GetError {
    #[error("this actor has no such secret")]
    NotFound,
    /// It has no value. The reason may name files and settings of the host.
    #[error("the secret `{key}` has no value: {reason}")]
    NoValue { key: String, reason: String },
}

impl From<GetError> for Error {
    fn from(error: GetError) -> Self {
        match error {
            GetError::NotFound => Self::NotFound,
            // The host logged the reason and reported it as a condition when it applied the actor's record.
            GetError::NoValue { key, .. } => Self::Upstream(format!(
                "the secret `{key}` has no value; the host's log has the reason"
            )),
        }
    }
}

/// No `Debug`, which would show the value.
#[derive(ComponentType, Lower)]
#[component(variant)]
enum Value {
    #[component(name = "string")]
    String(String),
    #[component(name = "bytes")]
    Bytes(Vec<u8>),
}

/// Adds `store` or `reveal`. Their functions are asynchronous from version 2 on.
pub(super) fn add(interface: &mut Interface<'_>, name: &str, version: &str) -> wasmtime::Result<()> {
    let abi = if version.starts_with("2.") {
        Abi::Async
    } else {
        Abi::Sync
    };
    if name == "reveal" {
        return define(
            interface,
            abi,
            "reveal",
            plain,
            method!(|call, secret: Secret| reveal(&call, secret).await),
        );
    }
    resource::<Secret>(interface, "secret")?;
    define(interface, abi, "get", handle, |_, call, (key,)| {
        Ok(Box::pin(
            async move { get(&call, key).await.map_err(Error::from) },
        ))
    })
}

/// Adds [`LABELLED`] for the secret `key`. Its function cannot return an error, so it traps on a failure.
pub(super) fn add_labelled(interface: &mut Interface<'_>, key: &str) -> wasmtime::Result<()> {
    let key = key.to_owned();
    interface.func_wrap_concurrent("get", move |accessor, ()| {
        let key = key.clone();
        Box::pin(async move {
            let (call, _held) = begin_async(accessor, &())?;
            let secret = get(&call, key.clone()).await.map_err(|_| {
                wasmtime::format_err!("the secret `{key}` has no value: check the actor's `secrets`")
            })?;
            Ok((accessor.with(|mut store| store.data_mut().table().push(secret))?,))
        })
    })
}

async fn get(call: &Invocation, key: String) -> Result<Secret, GetError> {
    observed(call, Operation::SecretsGet, async {
        find(call.secret(&key), key)
    })
    .await
}

fn find(secret: Option<&Result<Secret, String>>, key: String) -> Result<Secret, GetError> {
    match secret {
        Some(Ok(secret)) => Ok(secret.clone()),
        Some(Err(reason)) => Err(GetError::NoValue {
            key,
            reason: reason.clone(),
        }),
        None => Err(GetError::NotFound),
    }
}

async fn reveal(call: &Invocation, secret: Secret) -> Value {
    let revealed = async {
        Ok::<_, Infallible>(match secret.reveal_text() {
            Some(text) => Value::String(text.to_owned()),
            None => Value::Bytes(secret.reveal().to_vec()),
        })
    };
    let Ok(value) = observed(call, Operation::SecretsReveal, revealed).await;
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_learn_which_secret_has_no_value_and_operators_why() {
        let reason = "failed to read db in the folder of secrets: No such file or directory (os error 2)";
        let error = find(Some(&Err(reason.to_owned())), "password".to_owned())
            .err()
            .unwrap();
        assert!(error.to_string().contains(reason), "{error}");
        let for_guest = Error::from(error);
        assert!(
            matches!(&for_guest, Error::Upstream(text) if text.contains("`password`") && !text.contains("folder")),
            "{for_guest:?}"
        );
        let other = find(None, "other".to_owned()).err().unwrap();
        assert!(matches!(Error::from(other), Error::NotFound));
    }
}
