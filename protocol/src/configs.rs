//! An answer to DescribeConfigs in which resources share their lists of configs.
//!
//! `kafka-topics --describe` asks for all topics of a cluster in one request, and most of them have the same
//! configs. The generated message would make and encode those anew for each.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::frame::FrameBuilder;
use crate::messages::{DescribeConfigsResourceResult, StrBytes, encode};
use crate::wire::Writer;
use crate::{ApiKey, EncodeError, ErrorCode};

const KEY: ApiKey = ApiKey::DescribeConfigs;

/// The configs of a resource. The clones of one are encoded once in an answer.
pub type ConfigList = Arc<[DescribeConfigsResourceResult]>;

/// On the wire a [`DescribeConfigsResponse`](crate::messages::DescribeConfigsResponse) that throttles nobody.
#[derive(Debug, Clone, PartialEq)]
pub struct SharedConfigsResponse {
    /// One for each resource of the request.
    pub results: Vec<SharedConfigsResult>,
}

/// What is said of one resource.
#[derive(Debug, Clone, PartialEq)]
pub struct SharedConfigsResult {
    /// As in the request: 2 for a topic, 4 for a broker.
    pub resource_type: i8,
    /// As in the request.
    pub resource_name: StrBytes,
    /// Its configs, or an error with a message for people.
    pub configs: Result<ConfigList, (ErrorCode, &'static str)>,
}

impl SharedConfigsResponse {
    pub(crate) fn encode(
        &self,
        version: i16,
        frame: &mut FrameBuilder,
        bytes: BytesMut,
    ) -> Result<BytesMut, EncodeError> {
        const THROTTLE_TIME_MS: i32 = 0;
        let mut lists = BTreeMap::new();
        let mut writer = Writer::new(bytes, KEY.is_flexible(version));
        writer.i32(THROTTLE_TIME_MS);
        writer.count(self.results.len());
        for result in &self.results {
            let (list, (error, message)) = match &result.configs {
                Ok(list) => (&list[..], (ErrorCode::None, "")),
                Err(error) => (&[][..], *error),
            };
            writer.i16(error.code());
            writer.text(message);
            writer.i8(result.resource_type);
            writer.text(&result.resource_name);
            writer.count(list.len());
            let encoded = match lists.entry((list.as_ptr(), list.len())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(encode_list(version, list)?),
            };
            frame.splice(&mut writer.bytes, encoded);
            writer.no_tagged_fields();
        }
        writer.no_tagged_fields();
        Ok(writer.bytes)
    }
}

fn encode_list(version: i16, list: &[DescribeConfigsResourceResult]) -> Result<Bytes, EncodeError> {
    let mut bytes = BytesMut::new();
    for config in list {
        encode(KEY, version, config, &mut bytes)?;
    }
    Ok(bytes.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{DescribeConfigsResponse, DescribeConfigsResult};
    use crate::{Response, SPLICE_BYTES_MIN};

    fn generated(result: &SharedConfigsResult) -> DescribeConfigsResult {
        let named = DescribeConfigsResult::default()
            .with_resource_type(result.resource_type)
            .with_resource_name(result.resource_name.clone());
        match &result.configs {
            Ok(list) => named.with_configs(list.to_vec()),
            Err((error, message)) => named
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_static_str(message))),
        }
    }

    #[test]
    fn the_bytes_are_those_of_the_generated_message_and_a_long_list_is_there_once() {
        let list = |name_bytes| {
            let name = StrBytes::from_string("n".repeat(name_bytes));
            Ok(vec![DescribeConfigsResourceResult::default().with_name(name); 2].into())
        };
        let long = list(SPLICE_BYTES_MIN);
        let refused = Err((ErrorCode::InvalidRequest, "no"));
        let all = [long.clone(), list(1), refused, Ok([].into()), long];
        let results = Vec::from_iter((0..).zip(all).map(|(number, configs)| SharedConfigsResult {
            resource_type: number,
            resource_name: StrBytes::from_string(format!("r{number}")),
            configs,
        }));
        let theirs = results.iter().map(generated).collect();
        let theirs = Response::from(DescribeConfigsResponse::default().with_results(theirs));
        let ours = Response::from(SharedConfigsResponse { results });
        for version in KEY.versions().served_min..=KEY.versions().max {
            let chunks = ours.encode(version, 7).unwrap();
            assert_eq!(chunks.concat(), theirs.encode(version, 7).unwrap().concat());
            assert_eq!(chunks[1].as_ptr(), chunks[3].as_ptr());
        }
    }
}
