//! Shows a session's statements to the scan for exported snapshots.

use super::tap::{Edit, Request, Tap};
use crate::checks::shared_snapshots::ExportScan;

impl Tap for ExportScan {
    fn on_request(&mut self, request: &Request<'_>, _edit: &mut Edit<'_>) {
        if matches!(request.kind, b'Q' | b'P') {
            self.begin();
            self.feed(request.head);
        } else {
            self.end();
        }
    }

    fn on_body(&mut self, piece: &[u8], _left_bytes: usize) {
        self.feed(piece);
    }

    fn on_idle(&mut self) {
        self.forget();
    }
}
