//! Tests of the wire format. The scenarios of whole nodes are in `tests/simulator/tests/scenarios`.

mod translate;
