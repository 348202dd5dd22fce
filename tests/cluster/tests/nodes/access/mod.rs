//! Tests of access and trust: tokens, the audit, keys, certificates, and rules for clients.

mod member_certificates;
