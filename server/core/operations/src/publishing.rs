//! Encoding a message once, and delivering it to all subscribers.

use larder_base::glob;
use larder_base::number::push_integer;
use larder_engine::Engine;
use larder_engine::pubsub::Subscribers;

/// The kind of channel a message is published on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelKind {
    /// Reaches subscribers of the channel and of matching patterns.
    Regular,
    /// Reaches subscribers of the shard channel.
    Shard,
}

/// Publishes a message on a channel. Returns the number of deliveries. A client with several matching subscriptions
/// counts several times.
///
/// Each subscriber receives the messages of one thread in the order of publication. A client is disconnected if its
/// unread messages exceed the output limit.
pub fn publish(engine: &Engine, kind: ChannelKind, channel: &[u8], message: &[u8]) -> usize {
    let mut fanout = MessageFanout { engine, output_max: engine.tuning.pubsub_output().hard, sent: 0 };
    match kind {
        ChannelKind::Regular => {
            engine
                .pubsub
                .channels
                .with_subscribers(channel, |receivers| fanout.send(&[b"message", channel, message], receivers));
            engine.pubsub.patterns.each(|pattern, receivers| {
                if glob::matches(pattern, channel, false) {
                    fanout.send(&[b"pmessage", pattern, channel, message], receivers);
                }
            });
        }
        ChannelKind::Shard => {
            engine
                .pubsub
                .shard_channels
                .with_subscribers(channel, |receivers| fanout.send(&[b"smessage", channel, message], receivers));
        }
    }
    fanout.sent
}

/// The number of deliveries that [`publish`] would make now.
pub fn count_receivers(engine: &Engine, channel: &[u8]) -> usize {
    let mut count = 0;
    engine.pubsub.channels.with_subscribers(channel, |receivers| count += receivers.iter().count());
    engine.pubsub.patterns.each(|pattern, receivers| {
        if glob::matches(pattern, channel, false) {
            count += receivers.iter().count();
        }
    });
    count
}

/// The delivery of one message.
struct MessageFanout<'a> {
    engine: &'a Engine,
    /// The maximum number of unread bytes for a subscriber.
    output_max: u64,
    sent: usize,
}

impl MessageFanout<'_> {
    fn send(&mut self, words: &[&[u8]], receivers: &Subscribers) {
        let message = encode_message(words);
        for client in receivers.iter() {
            self.sent += 1;
            // A closing connection may never empty its inbox.
            if !client.is_killed() {
                self.engine.enforce_output_limit(self.output_max, client, client.push(&message));
            }
        }
    }
}

/// Encodes a push of bulk strings without its first byte, which depends on the protocol version.
fn encode_message(words: &[&[u8]]) -> Vec<u8> {
    const HEAD_MAX: usize = 16;
    let mut out = Vec::with_capacity(words.iter().map(|word| word.len() + HEAD_MAX).sum::<usize>() + HEAD_MAX);
    push_integer(&mut out, words.len());
    out.extend_from_slice(b"\r\n");
    for word in words {
        out.push(b'$');
        push_integer(&mut out, word.len());
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::encode_message;

    #[test]
    fn a_message_is_encoded_without_its_first_byte() {
        assert_eq!(encode_message(&[b"message", b"a", b""]), b"3\r\n$7\r\nmessage\r\n$1\r\na\r\n$0\r\n\r\n");
    }
}
