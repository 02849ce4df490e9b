//! Returns its argument, without HTTP. Benchmarks measure in-process calls with it.

wit_bindgen::generate!({ world: "replier", path: "wit" });

struct Reply;

impl exports::weft::test::reply::Guest for Reply {
    fn reply(text: String) -> String {
        text
    }
}

export!(Reply);
