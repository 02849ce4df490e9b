//! Computes sentence embeddings with all-MiniLM-L6-v2. The same code runs in the actor and natively.

use std::path::Path;

use rten::{Model, ModelOptions, op_registry};
use rten_tensor::NdTensor;
use rten_tensor::prelude::*;
use tokenizers::{EncodeOptions, Override, Tokenizer};

/// The most tokens in a text. The model was trained on shorter texts, and its authors set this limit.
pub const TOKENS_MAX: usize = 256;
/// The length of an embedding.
pub const DIMENSIONS: usize = 384;

/// Why a text has no embedding.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text has more than [`TOKENS_MAX`] tokens.
    #[error(
        "the text has {0} tokens, but the model reads at most {TOKENS_MAX}: split the text into paragraphs"
    )]
    TooLong(usize),
    /// The model or the tokenizer failed.
    #[error("the model failed: {0}")]
    Model(String),
}

fn failed(error: impl ToString) -> Error {
    Error::Model(error.to_string())
}

/// The model with its tokenizer.
pub struct Embedder {
    model: Model,
    tokenizer: Tokenizer,
}

impl Embedder {
    /// Reads `model.onnx` and `tokenizer.json` in `folder`.
    pub fn load(folder: &Path) -> Result<Self, Error> {
        // Only the listed operators are linked, which keeps the component small.
        let mut options = ModelOptions::with_ops(op_registry!(
            Add, Cast, Concat, Div, Erf, Gather, MatMul, Mul, Pow, ReduceMean, Reshape, Shape, Slice,
            Softmax, Sqrt, Sub, Transpose, Unsqueeze
        ));
        options.prepack_weights(true);
        let model = options.load_file(folder.join("model.onnx")).map_err(failed)?;
        let tokenizer = tokenizers::from_file(folder.join("tokenizer.json")).map_err(failed)?;
        Ok(Self { model, tokenizer })
    }

    /// The tokens of a text, including the marks for its start and its end.
    pub fn tokens(&self, text: &str) -> Result<Vec<i32>, Error> {
        // The tokenizer's file asks to cut or pad each text to 128 tokens.
        let options = EncodeOptions::default()
            .with_padding(Override::Off)
            .with_truncation(Override::Off);

        let encodings = self.tokenizer.encode(text, &options).wait().map_err(failed)?;
        let ids = encodings.iter().flat_map(|encoding| encoding.ids());
        Ok(ids.map(|id| id.cast_signed()).collect())
    }

    /// The embedding of a text. Its length is 1, so the dot product of two embeddings is their cosine similarity.
    pub fn embed(&self, text: &str) -> Result<Vec<f32>, Error> {
        let tokens = self.tokens(text)?;
        if tokens.len() > TOKENS_MAX {
            return Err(Error::TooLong(tokens.len()));
        }
        let shape = [1, tokens.len()];
        let node = |name| self.model.node_id(name).map_err(failed);
        let inputs = vec![
            (node("input_ids")?, NdTensor::from_data(shape, tokens).into()),
            (node("attention_mask")?, NdTensor::full(shape, 1_i32).into()),
            (node("token_type_ids")?, NdTensor::full(shape, 0_i32).into()),
        ];
        let outputs = self.model.run_n(inputs, [node("last_hidden_state")?], None);
        let [states] = outputs.map_err(failed)?;
        let states = NdTensor::<f32, 3>::try_from(states).map_err(failed)?;
        let mut sum = vec![0.0; DIMENSIONS];
        for state in states.to_vec().chunks(DIMENSIONS) {
            sum.iter_mut().zip(state).for_each(|(sum, value)| *sum += value);
        }
        let length = sum.iter().map(|value| value * value).sum::<f32>().sqrt();
        Ok(sum.iter().map(|value| value / length).collect())
    }
}
