//! The recorded forms of messages and their errors.

use serde_json::Value as Json;
use weft_capabilities::messaging::SubjectFault;
use weft_capabilities::{Message, MessagingError};

use super::{Fields, Out, Put, Take, convert, enums, structs};

structs!(Message {
    subject,
    body,
    reply_to,
    headers
});
enums! {
    SubjectFault { EmptyToken, TooLong, BadCharacter, BadWildcard };
    MessagingError {
        BadSubject { subject, fault }, BadGroup { group }, BadHeader { name }, Denied { subject }, TooLarge { what, len, len_max },
        NoResponders { subject }, Timeout { subject }, Overloaded, Closed, Unavailable(message), Backend(source)
    };
}
