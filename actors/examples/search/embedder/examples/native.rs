//! The baseline for the actor: prints the embedding of each line of standard input.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let embedder = embedder::Embedder::load("model".as_ref())?;
    for line in std::io::stdin().lines() {
        println!("{:?}", embedder.embed(&line?)?);
    }
    Ok(())
}
