"""The cases of the suite; `main.rs` lists them."""
