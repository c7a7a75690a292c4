//! Shows what a policy prints (`wit/console`). Only the offline tools attach a [`Console`].
//!
//! Each call is made a second time, on its own instance with printing on and ample fuel, and that result is
//! discarded. So printing changes no decision, and the fuel that the tools report is what a cluster uses.

use crate::config::PREPARE;
use crate::counters::Cause;
use crate::engine::{Guest, Limits, cause_of};
use crate::program::{Instance, Linked, Program};
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, WasmList};

const INTERFACE: &str = "headwater:console/output@0.1.0";
const MAX_CALL_BYTES: usize = 16 << 10;
const MAX_SECTION_LINES: usize = 200;

/// Receives what a policy prints.
pub struct Console {
    write: Box<dyn Fn(&str) + Send + Sync>,
    lines_left: AtomicUsize,
}

impl Console {
    /// `write` gets each line, which starts with the call that printed it. It must escape control characters.
    pub fn new(write: impl Fn(&str) + Send + Sync + 'static) -> Arc<Console> {
        Arc::new(Console { write: Box::new(write), lines_left: MAX_SECTION_LINES.into() })
    }

    fn is_full(&self) -> bool {
        self.lines_left.load(Relaxed) == 0
    }

    fn show(&self, title: &dyn Display, text: &str, is_out_of_fuel: bool) {
        let write = |line: &str| (self.write)(&format!("[{title}] {line}"));
        let mut left = self.lines_left.load(Relaxed);
        for line in text[..text.floor_char_boundary(MAX_CALL_BYTES)].lines().take(left) {
            write(line);
            left -= 1;
        }
        if left == 0 {
            write(&format!("(output stops at the limit of {MAX_SECTION_LINES} lines)"));
        } else if is_out_of_fuel {
            // More such calls would take long.
            left = 0;
            write("(output stops, because this call ran out of fuel)");
        } else if text.len() > MAX_CALL_BYTES {
            write(&format!("(output of this call is cut off at {MAX_CALL_BYTES} bytes)"));
        }
        self.lines_left.store(left, Relaxed);
    }
}

impl Linked {
    /// Renews the line limit, so that one test case cannot hide the output of the next.
    pub(crate) fn start_output_section(&self) {
        if let Some(console) = &self.console {
            console.lines_left.store(MAX_SECTION_LINES, Relaxed);
        }
    }

    /// Shows what `call` prints on the instance that `create` returns. Does nothing without a console.
    pub(crate) fn print<T>(
        &self,
        title: impl Display,
        create: impl FnOnce(&mut Store<Guest>) -> Option<Instance>,
        call: impl FnOnce(&mut Store<Guest>, &Instance) -> wasmtime::Result<T>,
    ) {
        let Some(console) = self.console.as_ref().filter(|it| !it.is_full()) else { return };
        let Some(exports) = self.output_export("start").zip(self.output_export("take")) else { return };
        let mut store = Guest::store(self.engine(), Limits::STANDARD.memory, PREPARE);
        // The real call reports this failure.
        let Some(instance) = create(&mut store) else { return };
        match capture(&mut store, exports, |store| call(store, &instance).map(drop)) {
            Ok((text, is_out_of_fuel)) => console.show(&title, &text, is_out_of_fuel),
            Err(error) => console.show(&title, &format!("(cannot read the output: {error:#})"), false),
        }
    }

    fn output_export(&self, function: &str) -> Option<ComponentExportIndex> {
        let interface = self.component().get_export_index(None, INTERFACE)?;
        self.component().get_export_index(Some(&interface), function)
    }
}

impl Program {
    /// Shows what `call` prints on a configured instance. Does nothing without a console.
    pub(crate) fn print<T>(
        &self,
        title: impl Display,
        call: impl FnOnce(&mut Store<Guest>, &Instance) -> wasmtime::Result<T>,
    ) {
        self.linked().print(title, |store| self.instantiate(store).ok(), call);
    }
}

/// Returns what `call` printed, and whether it ran out of fuel.
fn capture(
    store: &mut Store<Guest>,
    (start, take): (ComponentExportIndex, ComponentExportIndex),
    call: impl FnOnce(&mut Store<Guest>) -> wasmtime::Result<()>,
) -> wasmtime::Result<(String, bool)> {
    let instance = store.data().instance.expect("set by `instantiate`");
    let start = instance.get_typed_func::<(), (WasmList<u8>,)>(&mut *store, start)?;
    let take = instance.get_typed_func::<(), (String,)>(&mut *store, take)?;
    let (buffer,) = start.call(&mut *store, ())?;
    let result = call(store).and_then(|()| take.call(&mut *store, ()));
    let buffer = buffer.as_le_slice(&*store);
    let length = buffer.iter().take(MAX_CALL_BYTES + 1).take_while(|byte| **byte != 0).count();
    let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
    Ok(match result {
        Ok((taken,)) => (text + taken.as_str(), false),
        Err(error) => (text, cause_of(&error) == Cause::Fuel),
    })
}
