//! Tests measurements and admission.
