//! Serves the interface of the test actor `callee` as a provider. `echo.py` does the same in Python.
//!
//! `text` appends `$VERSION`, `deep` calls the actor `callee`, `hoard` exits, and each `wait` adds a line to `$CALLS`.
//! While the file `broken` exists, `nothing` and the health check fail.

mod bindings;

use std::env::var;
use std::io::Write as _;
use std::time::Duration;

use bindings::echo::{self, Everything, Point, Shape};
use weft_provider::{Context, Outcome, Provider};

struct Echo;

impl echo::Handler for Echo {
    async fn bytes(&self, _: Context, value: Vec<u8>) -> Outcome<Vec<u8>> {
        Ok(value)
    }

    async fn text(&self, _: Context, value: String) -> Outcome<String> {
        Ok(value + &var("VERSION")?)
    }

    async fn mix(&self, context: Context, value: Everything) -> Outcome<Everything> {
        Ok(echo::mix(&context.actor("callee"), value).await?)
    }

    async fn sum(&self, _: Context, first: u32, rest: Vec<u64>, more: Option<i32>) -> Outcome<i64> {
        Ok(i64::from(first) + i64::try_from(rest.iter().sum::<u64>())? + i64::from(more.unwrap_or_default()))
    }

    async fn nothing(&self, _: Context) -> Outcome<()> {
        check()
    }

    async fn refuse(&self, _: Context, reason: String) -> Outcome<Result<Point, Shape>> {
        Ok(Err(Shape::Named(reason)))
    }

    async fn trap(&self, _: Context) -> Outcome<()> {
        panic!("the provider was asked to fail")
    }

    async fn burn(&self, _: Context) -> Outcome<()> {
        std::future::pending().await
    }

    async fn hoard(&self, _: Context) -> Outcome<()> {
        std::process::exit(3)
    }

    async fn wait(&self, _: Context, milliseconds: u32) -> Outcome<u32> {
        std::fs::File::options()
            .create(true)
            .append(true)
            .open(var("CALLS")?)?
            .write_all(b"\n")?;
        tokio::time::sleep(Duration::from_millis(milliseconds.into())).await;
        Ok(milliseconds)
    }

    async fn deep(&self, context: Context, n: u32) -> Outcome<u32> {
        Ok(echo::deep(&context.actor("callee"), n).await?)
    }

    async fn repeat(&self, _: Context, _: u32, _: u32) -> Outcome<Vec<u64>> {
        anyhow::bail!("only actors measure calls")
    }

    async fn calls_before(&self, _: Context) -> Outcome<u32> {
        anyhow::bail!("only actors have instances")
    }
}

fn check() -> Outcome<()> {
    anyhow::ensure!(var("VERSION")? != "unhealthy", "this version is unhealthy");
    anyhow::ensure!(!std::fs::exists("broken")?, "the backend is broken");
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let mut provider = Provider::from_env().await?;
    if var("VERSION")? != "empty" {
        echo::serve(&mut provider, Echo);
    }
    provider.health_check(async || check());
    provider.run().await
}
