wit_bindgen::generate!({ path: "../wit", world: "in-rust-actor", generate_all });

struct Actor;
export!(Actor);

impl exports::app::actors::in_rust::Guest for Actor {
    fn visit(path: String) -> String {
        app::actors::in_python::visit(&(path + ", Rust"))
    }
}
