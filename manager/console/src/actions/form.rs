//! The course of every action: GET shows the dry run, and POST does exactly what that dry run has shown, once.

use super::fields::Fields;
use super::proposal::{Proposal, Subject};
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::{Part, Unread, Visit};
use crate::widgets::{Tone, prose, sentence};
use axum::Form;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodRouter, get};
use http::StatusCode;
use maud::{Markup, html};
use pgstead_api::Code;

pub(super) trait Action: 'static {
    /// The last segment of the form's path.
    const FORM: &'static str;
    const TITLE: &'static str;
    /// The action's effect in a sentence or two.
    const ABOUT: &'static str;
    /// The fields that the dry run depends on.
    const OPTIONS: &'static [&'static str];
    const SECTION: Section = Section::Clusters;

    fn subject(name: &str) -> Subject {
        Subject::cluster(name)
    }

    /// Runs the dry run, and fills in the defaults of the options. An error means that the subject cannot be read.
    fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> impl Future<Output = Part<Proposal>> + Send;

    /// Starts the action, and returns the path of the page that shows its progress.
    fn act(visit: &Visit, name: &str, fields: &Fields) -> impl Future<Output = Part<String>> + Send;

    /// The answer to the form, from the result of [`Self::act`].
    fn answer(_: &Visit, progress: &str) -> Response {
        Redirect::to(progress).into_response()
    }
}

pub(super) fn route<A: Action>() -> MethodRouter<Console> {
    get(open::<A>).post(submit::<A>)
}

fn target<A: Action>(subject: &Subject) -> String {
    format!("{}/{}", subject.page, A::FORM)
}

/// The name is empty for a form whose path names no cluster or host.
fn subject_name(path: Option<Path<String>>) -> String {
    path.map(|Path(name)| name).unwrap_or_default()
}

async fn open<A: Action>(visit: Visit, name: Option<Path<String>>, Query(fields): Query<Fields>) -> Response {
    let name = subject_name(name);
    let changed =
        "The options have changed since the dry run, so nothing was done. Check this dry run, and confirm again.";
    let notice = fields.is_ticked("changed").then(|| alert(Tone::Warn, changed));
    show::<A>(&visit, &name, fields, notice, StatusCode::OK).await
}

async fn submit<A: Action>(visit: Visit, name: Option<Path<String>>, Form(mut fields): Form<Fields>) -> Response {
    let name = subject_name(name);
    let (subject, is_confirmed) = (A::subject(&name), fields.text("step") == "confirm");
    if !is_confirmed || fields.text("checked") != fields.appended_to("", A::OPTIONS) {
        fields.set("changed", if is_confirmed { "true" } else { "" });
        let names = [A::OPTIONS, &["changed"]].concat();
        return Redirect::to(&fields.appended_to(&target::<A>(&subject), &names)).into_response();
    }
    let unread = match A::act(&visit, &name, &fields).await {
        Ok(result) => return A::answer(&visit, &result),
        Err(unread) => unread,
    };
    let text = match unread.code() {
        None | Some(Code::OutcomeUnknown | Code::Internal) => {
            return offer_again::<A>(&visit, &subject, &fields, &unread);
        }
        Some(Code::RevisionChanged) => {
            format!("{name} has changed since the dry run, so nothing was done. Check this dry run, and confirm again.")
        }
        Some(_) => format!("Refused: {}", sentence(&unread.text())),
    };
    show::<A>(&visit, &name, fields, Some(alert(Tone::Bad, &text)), unread.status()).await
}

fn alert(tone: Tone, text: &str) -> Markup {
    html! { p.note.(tone.class()) role="alert" { (prose(text)) } }
}

async fn show<A: Action>(
    visit: &Visit,
    name: &str,
    mut fields: Fields,
    notice: Option<Markup>,
    status: StatusCode,
) -> Response {
    let (subject, content, status) = match A::propose(visit, name, &mut fields).await {
        Ok(proposal) => {
            let form = proposal.form(&target::<A>(&proposal.subject), &fields.appended_to("", A::OPTIONS));
            (proposal.subject, form, status)
        }
        Err(unread) => (A::subject(name), html! { (unread) }, unread.status()),
    };
    page::<A>(visit, &subject, html! { @if let Some(notice) = notice { (notice) } (content) }, status)
}

/// The action may have begun. A new form would have a new key and could run it twice, so this one repeats the request as it was.
fn offer_again<A: Action>(visit: &Visit, subject: &Subject, fields: &Fields, unread: &Unread) -> Response {
    let content = html! {
        (alert(Tone::Warn, &format!("The outcome is unknown: {}", sentence(&unread.text()))))
        form.card method="post" action=(target::<A>(subject)) {
            div.pad.fields {
                p { "The action may have begun. It is safe to send the same request again: it takes effect only once." }
                @for (name, value) in fields.all() { input type="hidden" name=(name) value=(value); }
                div.buttons { button.primary { "Send again" } a.button href=(subject.page) { "Back" } }
            }
        }
    };
    page::<A>(visit, subject, content, unread.status())
}

fn page<A: Action>(visit: &Visit, subject: &Subject, content: Markup, status: StatusCode) -> Response {
    let body = html! { div.heading { (subject.heading(A::TITLE)) p { (A::ABOUT) } } (content) };
    visit.show(Page::still(format!("{} · {}", A::TITLE, subject.name), A::SECTION, body).with_status(status))
}
