//! `/v1/images`: the OCI images that members run from. `/v1/image-uploads` takes an archive in parts.

use crate::app::App;
use crate::audit::context::job_id;
use crate::backend::Rejected;
use crate::caller::Caller;
use crate::extract::{Asked, Body};
use crate::images::{AddImage, AddingView, ArchivePart, ContainersByNode, ImageSource, PART_BYTES_MAX, UploadView};
use crate::masking::masked;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::ImageView;
use axum::Json;
use axum::extract::State;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::StatusCode;
use pgstead_types::Secret;
use pgstead_types::images::Image;
use pgstead_types::record::Record;
use pgstead_types::spec::check_name;

/// The images, with their state on each node.
#[route(get, path = "/v1/images", tag = "images", operation_id = "listImages", responses(
    (status = 200, body = Vec<ImageView>),
))]
async fn list(State(app): State<App>, caller: Caller) -> Json<Vec<ImageView>> {
    let (reports, record) = (app.images().containers().await, app.record());
    Json(record.images.values().map(|image| view(&record, image, reports.as_ref(), &caller)).collect())
}

/// One image.
#[route(get, path = "/v1/images/{image}", tag = "images", operation_id = "getImage",
    params(("image" = String, Path, description = "Name")), responses(
    (status = 200, body = ImageView),
))]
async fn show(State(app): State<App>, caller: Caller, Asked(name): Asked) -> Result<Json<ImageView>, Problem> {
    let (reports, record) = (app.images().containers().await, app.record());
    let image = record.images.get(&name).ok_or_else(|| Problem::not_found("image", &masked(&name)))?;
    Ok(Json(view(&record, image, reports.as_ref(), &caller)))
}

/// Adds an image. Repeat the request until the answer has a result. The work continues without the caller.
#[route(post, path = "/v1/images", tag = "images", operation_id = "addImage", request_body = AddImage, responses(
    (status = 200, body = AddingView),
))]
async fn add(State(app): State<App>, Body(asked): Body<AddImage>) -> Result<Json<AddingView>, Problem> {
    check_name("image name", &asked.name).map_err(Rejected::from)?;
    let AddImage { name, id, reference, user, password, ca_pem, archive } = asked;
    let login = match (user, password) {
        (Some(user), Some(password)) => Some((user, Secret::new(password))),
        (None, None) => None,
        _ => return Err(invalid("a login needs both user and password")),
    };
    let source = match (reference, archive) {
        (Some(reference), None) => ImageSource::Registry { reference, login, ca_pem },
        (None, Some(_)) if login.is_some() || ca_pem.is_some() => {
            return Err(invalid("user, password and ca_pem apply only to a registry; leave them out for an archive"));
        }
        (None, Some(archive)) => check_upload(&archive.upload).map(|()| ImageSource::Archive(archive))?,
        _ => return Err(invalid("an image has one source; give either reference or archive")),
    };
    Ok(Json(app.images().add_image(id.unwrap_or_else(job_id), &name, source).await?))
}

/// Stores a part of an archive on the controller's node. An upload that rests for an hour is removed.
#[route(post, path = "/v1/image-uploads/{upload}", tag = "images", operation_id = "uploadImagePart",
    params(("upload" = String, Path, description = "The first 32 hexadecimal digits of the file's SHA-256")),
    request_body = ArchivePart, responses(
    (status = 200, body = UploadView),
))]
async fn upload(
    State(app): State<App>,
    Asked(upload): Asked,
    Body(part): Body<ArchivePart>,
) -> Result<Json<UploadView>, Problem> {
    check_upload(&upload)?;
    let data = BASE64_STANDARD.decode(&part.data_base64).ok().filter(|data| data.len() <= PART_BYTES_MAX);
    let data = data
        .ok_or_else(|| invalid(format!("data_base64 is invalid; expected at most {PART_BYTES_MAX} bytes in base64")))?;
    if !data.is_empty() && part.offset_bytes.saturating_add(data.len() as u64) > part.size_bytes {
        return Err(invalid("the part ends after the end of the file; check offset_bytes and size_bytes"));
    }
    let received_bytes = app.images().upload_part(&upload, part.size_bytes, part.offset_bytes, data).await?;
    Ok(Json(UploadView { received_bytes }))
}

/// Removes an image that no cluster uses, or cancels the work that is adding it.
#[route(delete, path = "/v1/images/{image}", tag = "images", operation_id = "removeImage",
    params(("image" = String, Path, description = "Name")), responses(
    (status = 204),
))]
async fn remove(State(app): State<App>, Asked(name): Asked) -> Result<StatusCode, Problem> {
    app.images().remove_image(&masked(&name)).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn view(record: &Record, image: &Image, reports: Option<&ContainersByNode>, caller: &Caller) -> ImageView {
    let mut view = ImageView::new(record, image, reports, |cluster| caller.sees(cluster));
    // A reason describes the host, like a finding about a node.
    if !caller.sees_all() {
        view.nodes.iter_mut().for_each(|node| node.why = None);
    }
    view
}

/// The node uses the text as a file name.
fn check_upload(upload: &str) -> Result<(), Problem> {
    let is_valid = upload.len() == 32 && upload.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    if is_valid {
        Ok(())
    } else {
        Err(invalid("the upload's name is invalid; expected 32 lowercase hexadecimal digits"))
    }
}

fn invalid(why: impl Into<String>) -> Problem {
    Problem::new(Code::Invalid, why)
}
