//! The schemas of the documents that the server shares with `kvctl`.

use raftkv_cli::{MemberDocument, RepairDocument, StatusDocument};
use utoipa::PartialSchema;
use utoipa::openapi::schema::Schema;
use utoipa::openapi::{Ref, RefOr};

use super::{Kind, Schemas};

/// Adds the derived schema of a document, and returns a reference to it.
fn add<T: PartialSchema>(name: &'static str, schemas: &mut Schemas) -> RefOr<Schema> {
    if let RefOr::T(schema) = T::schema() {
        schemas.0.insert(name, schema);
    }
    Ref::from_schema_name(name).into()
}

impl Kind for MemberDocument {
    fn schema(_: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        add::<MemberDocument>("Member", schemas)
    }
}

impl Kind for StatusDocument {
    fn schema(_: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        add::<MemberDocument>("Member", schemas);
        add::<RepairDocument>("Repair", schemas);
        add::<StatusDocument>("Status", schemas)
    }
}
