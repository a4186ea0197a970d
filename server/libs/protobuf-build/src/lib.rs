//! The calls that the build script of `raft-proto` makes to `protobuf-build`, on a parser that is written in Rust.
//!
//! The original crate runs `protoc`, which it does not bring along for every system. The tests of `larder-cluster`
//! exercise the generated messages.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// The `.proto` files to translate, and the folders of the files that they import.
#[derive(Default)]
pub struct Builder {
    files: Vec<PathBuf>,
    includes: Vec<PathBuf>,
}

impl Builder {
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Translates all files of this folder.
    pub fn search_dir_for_protos(&mut self, folder: &str) -> &mut Builder {
        let entries = fs::read_dir(folder).expect("the crate has its .proto files");
        self.files = entries.map(|entry| entry.expect("the folder can be read").path()).collect();
        self
    }

    pub fn includes(&mut self, folders: &[impl AsRef<Path>]) -> &mut Builder {
        self.includes = folders.iter().map(|folder| folder.as_ref().to_owned()).collect();
        self
    }

    /// The parser has the standard files built in.
    pub fn include_google_protos(&mut self) -> &mut Builder {
        self
    }

    /// Writes `protos/mod.rs` in `OUT_DIR`, and a module for each file beside it.
    pub fn generate(&self) {
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo runs the build script")).join("protos");
        fs::create_dir_all(&out).expect("OUT_DIR is writable");
        let mut codegen = protobuf_codegen_pure::Codegen::new();
        codegen.out_dir(&out).inputs(&self.files).includes(&self.includes).run().expect("the files are valid");
        let names = self.files.iter().filter_map(|file| file.file_stem());
        let modules: String = names.map(|name| format!("pub mod {};\n", name.display())).collect();
        fs::write(out.join("mod.rs"), modules).expect("OUT_DIR is writable");
    }
}
