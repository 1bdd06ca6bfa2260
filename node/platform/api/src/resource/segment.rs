//! The path parameters that several resources share.

use crate::operation::{Segment, SegmentForm};

pub const CALL_ID: Segment = Segment {
    description: "The call's id, or its Twilio Call SID",
    example: "000100c0ffee00000001",
    form: SegmentForm::Pattern("^([0-9a-f]{20}|CA[0-9a-f]{20}0{12})$"),
};

pub const NODE_ID: Segment =
    Segment { description: "The node id", example: "2", form: SegmentForm::Number };

pub const TENANT_NAME: Segment =
    Segment { description: "The tenant's name", example: "acme", form: SegmentForm::Name };

pub const USER_ID: Segment = Segment {
    description: "The user's address of record",
    example: "alice@example.com",
    form: SegmentForm::Text,
};
