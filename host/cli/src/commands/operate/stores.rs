//! `weft kv`, `weft sql` and `weft blob`: read and change the stores of an app.

mod objects;
mod r2;

use std::io::{IsTerminal as _, Read as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weft_api::{StoreOperation as Operation, StoreRequest, StoreResult, ops};

use crate::client::admin::HostArgs;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_bytes, print_json, print_stderr};
use crate::table::{aligned, text};

/// The maximum size of a value, chosen so that it fits into a request when it is encoded in base64.
const VALUE_LEN_MAX: usize = 7 << 20;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Read and write keys in an app's key-value store.
    #[command(
        subcommand,
        after_help = "Examples:\n  weft kv list shop\n  weft kv get shop cart/7 --bucket carts\n  weft kv set shop banner < banner.html"
    )]
    Kv(Kv),
    /// Run an SQL statement in an app's database.
    ///
    /// The statement runs with the same permissions as the app's actors.
    #[command(after_help = "Example:\n  weft sql shop 'select * from orders limit 10'")]
    Sql {
        #[command(flatten)]
        store: Store,
        /// A single SQL statement.
        statement: String,
    },
    /// List, upload and download the objects in an app's blob store.
    #[command(
        subcommand,
        after_help = "Examples:\n  weft blob ls shop --container pictures\n  weft blob put shop ./pictures --container pictures\n  weft blob get shop rug.jpg --container pictures"
    )]
    Blob(Blob),
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Kv {
    /// Print the value of a key.
    Get(Key),
    /// Set a key.
    Set {
        #[command(flatten)]
        key: Key,
        /// Value to store. By default, it is read from stdin.
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
    },
    /// Delete a key.
    Delete(Key),
    /// List the keys.
    #[command(alias = "ls")]
    List(Listing),
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Blob {
    /// List the objects.
    #[command(alias = "list")]
    Ls(Listing),
    /// Upload a file, or all files in a folder.
    ///
    /// An object with the same name is replaced.
    Put(objects::Put),
    /// Download an object, or all objects in a folder.
    ///
    /// A file with the same name is replaced.
    Get(objects::Get),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Store {
    /// Name of the app.
    app: String,
    /// Provider (store) to use, if the app has several.
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Key {
    #[command(flatten)]
    store: Store,
    /// The key.
    key: String,
    /// Bucket to use, if the app has several.
    #[arg(long, value_name = "NAME")]
    bucket: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Listing {
    #[command(flatten)]
    store: Store,
    /// List only names that begin with this prefix.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Bucket or container to list, if the app has several.
    #[arg(long, visible_alias = "container", value_name = "NAME")]
    bucket: Option<String>,
    /// Maximum number of names to list.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    limit: usize,
}

impl Store {
    fn operate(&self, bucket: Option<String>, operation: Operation) -> Result<StoreResult, Failure> {
        let request = StoreRequest {
            app: self.app.clone(),
            provider: self.provider.clone(),
            bucket,
            operation,
        };
        self.host.client()?.send(&ops::ACCESS_STORE.body(&request))
    }
}

pub(crate) fn run(command: Command, output: Output) -> Result<(), Failure> {
    match command {
        Command::Kv(Kv::Get(key)) => return get(key, output),
        Command::Kv(Kv::List(listing)) => {
            return list(&listing, |cursor| Operation::ListKeys { cursor }, output);
        }
        Command::Blob(Blob::Ls(listing)) => {
            return list(
                &listing,
                |cursor| Operation::ListObjects {
                    prefix: listing.prefix.clone(),
                    cursor,
                },
                output,
            );
        }
        Command::Blob(Blob::Put(put)) => return put.run(output),
        Command::Blob(Blob::Get(get)) => return get.run(output),
        Command::Sql { store, statement } => {
            return print_rows(store.operate(None, Operation::Sql { statement })?, output);
        }

        Command::Kv(Kv::Delete(Key { store, key, bucket })) => {
            store.operate(bucket, Operation::Delete { key })?
        }
        Command::Kv(Kv::Set {
            key: Key { store, key, bucket },
            value,
        }) => {
            let value = STANDARD.encode(value.map_or_else(read_stdin, |value| Ok(value.into_bytes()))?);
            store.operate(bucket, Operation::Set { key, value })?
        }
    };

    match output {
        Output::Json => print("{}"),
        Output::Text => Ok(()),
    }
}

fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    match std::io::stdin()
        .take(VALUE_LEN_MAX as u64 + 1)
        .read_to_end(&mut value)
    {
        Ok(..=VALUE_LEN_MAX) => Ok(value),
        Ok(_) => Err(Failure::text(
            Exit::Input,
            format!(
                "the value is too large: this command sets values of up to {} MiB",
                VALUE_LEN_MAX >> 20
            ),
        )),
        Err(error) => Err(Failure::new(Exit::Input, &error)),
    }
}

fn get(Key { store, key, bucket }: Key, output: Output) -> Result<(), Failure> {
    let missing = Failure::text(
        Exit::Input,
        format!("there is no key `{key}`: see `weft kv list {}`", store.app),
    );
    let encoded = store
        .operate(bucket, Operation::Get { key })?
        .value
        .ok_or(missing)?;
    let value = STANDARD
        .decode(&encoded)
        .map_err(|error| Failure::new(Exit::Failed, &error))?;
    match (output, str::from_utf8(&value)) {
        (Output::Json, text) => print_json(&json!({ "text": text.ok(), "base64": encoded })),
        _ if !std::io::stdout().is_terminal() => print_bytes(&value),
        (_, Ok(text)) if !text.contains(|c: char| c.is_control() && !"\n\t".contains(c)) => print(text),
        _ => print(&value.escape_ascii().to_string()),
    }
}

fn list(
    listing: &Listing,
    page: impl Fn(Option<String>) -> Operation,
    output: Output,
) -> Result<(), Failure> {
    let mut names = Vec::new();
    let mut cursor = None;
    loop {
        let found = listing.store.operate(listing.bucket.clone(), page(cursor))?;
        names.extend(
            found
                .names
                .into_iter()
                .filter(|name| name.starts_with(&listing.prefix)),
        );
        cursor = found.cursor;
        if cursor.is_none() || names.len() > listing.limit {
            break;
        }
    }

    let is_truncated = names.len() > listing.limit;
    names.sort();
    names.dedup();
    names.truncate(listing.limit);

    if output == Output::Json {
        return print_json(&json!({ "names": names, "is_truncated": is_truncated }));
    }

    names.iter().try_for_each(|name| print(&text(name)))?;
    if is_truncated {
        print_stderr("the list is truncated: raise --limit to list more");
    }
    Ok(())
}

fn print_rows(StoreResult { columns, rows, .. }: StoreResult, output: Output) -> Result<(), Failure> {
    let cell = |value: &Value| match value {
        Value::Null => "NULL".to_owned(),
        Value::String(value) => text(value),
        value => value.to_string(),
    };
    match output {
        Output::Json => print_json(&json!({ "columns": columns, "rows": rows })),
        Output::Text if columns.is_empty() => print("done"),
        Output::Text => {
            let mut table = vec![columns.iter().map(|column| text(column)).collect()];
            table.extend(rows.iter().map(|row| row.iter().map(cell).collect::<Vec<_>>()));
            print(&aligned(&table))
        }
    }
}
