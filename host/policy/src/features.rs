//! The WebAssembly features that a policy may use.
//!
//! Never remove one, because stored components may use it. Add one only with a cluster version, because the nodes of
//! the previous release must be able to load whatever a node accepts.

use wasmtime::{Config, WasmFeatures};

/// Threads and relaxed SIMD are not deterministic.
const ACCEPTED: [WasmFeatures; 16] = [
    WasmFeatures::FLOATS,
    WasmFeatures::MUTABLE_GLOBAL,
    WasmFeatures::SATURATING_FLOAT_TO_INT,
    WasmFeatures::SIGN_EXTENSION,
    WasmFeatures::MULTI_VALUE,
    WasmFeatures::BULK_MEMORY,
    WasmFeatures::SIMD,
    WasmFeatures::TAIL_CALL,
    WasmFeatures::EXTENDED_CONST,
    WasmFeatures::WIDE_ARITHMETIC,
    // Adapters that copy between the modules of a component access both memories.
    WasmFeatures::MULTI_MEMORY,
    // Without `GC_TYPES`, these three allow only references to functions.
    WasmFeatures::REFERENCE_TYPES,
    WasmFeatures::FUNCTION_REFERENCES,
    WasmFeatures::GC,
    WasmFeatures::COMPONENT_MODEL,
    WasmFeatures::CM_MAP,
];

/// Replaces wasmtime's defaults, which grow from release to release.
pub(crate) fn restrict(config: &mut Config) {
    config.wasm_features(WasmFeatures::all(), false);
    for feature in ACCEPTED {
        config.wasm_features(feature, true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{self, Limits};
    use wasmtime::component::Component;

    /// The bits of the features that release 0.2.0 had in effect.
    const RELEASED: u64 = 0x4c_040b_9c7f;

    fn compiles(fields: &str) -> bool {
        let engine = engine::routing(Limits::STANDARD).unwrap();
        let component = wat::parse_str(format!("(component (core module {fields}))")).unwrap();
        Component::new(&engine, component).is_ok()
    }

    #[test]
    fn the_engines_have_the_features_of_the_release() {
        for engine in [engine::routing(Limits::STANDARD), engine::placement(Limits::STANDARD)] {
            assert_eq!(engine.unwrap().get_wasm_features(), WasmFeatures::from_bits_retain(RELEASED));
        }
    }

    #[test]
    fn only_code_with_listed_features_compiles() {
        for accepted in [
            "(func (return_call 0))",
            "(global i32 (i32.add (i32.const 1) (i32.const 2)))",
            "(func (param i64) (result i64 i64) (i64.mul_wide_u (local.get 0) (local.get 0)))",
            "(memory 1) (memory 1)",
            "(type $f (func)) (func (param (ref $f)) (call_ref $f (local.get 0)))",
            "(rec (type (func)) (type (func)))",
        ] {
            assert!(compiles(accepted), "{accepted}");
        }
        for refused in [
            "(memory i64 1)",
            "(memory 1 1 shared)",
            "(memory 1 (pagesize 1))",
            "(tag)",
            "(type (struct))",
            "(table 1 externref)",
        ] {
            assert!(!compiles(refused), "{refused}");
        }
    }
}
