// SPDX-License-Identifier: Apache-2.0

//! An ordinary JetStream program with async-nats. It has only the mode `basics` of test_jetstream.py.

use async_nats::jetstream::{self, consumer, message::PublishMessage, stream, AckKind};
use futures_util::{StreamExt, TryStreamExt};

type Outcome = Result<(), async_nats::Error>;

async fn request_and_reply(client: &async_nats::Client) -> Outcome {
    let mut requests = client.queue_subscribe("rust.echo", "workers".into()).await?;
    let serve = async {
        let request = requests.next().await.unwrap();
        client.publish(request.reply.unwrap(), request.payload).await
    };
    let (reply, served) = tokio::join!(client.request("rust.echo", "hello".into()), serve);
    served?;
    assert_eq!(reply?.payload, "hello");
    Ok(())
}

async fn pull(js: &jetstream::Context, stream: &stream::Stream, name: &str) -> Outcome {
    let subject = format!("{name}.pull");
    let config = consumer::pull::Config {
        durable_name: Some("w".into()),
        filter_subject: subject.clone(),
        num_replicas: 1,
        ..Default::default()
    };
    let mut consumer = stream.create_consumer(config).await?;
    let message = PublishMessage::build().payload("one".into()).message_id("1").header("Trace", "7");
    let first = js.send_publish(subject.clone(), message.clone()).await?.await?;
    let again = js.send_publish(subject, message).await?.await?;
    assert!(again.duplicate && again.sequence == first.sequence);

    let mut messages = consumer.messages().await?;
    let message = messages.next().await.unwrap()?;
    let info = message.info()?;
    assert_eq!((info.stream, info.consumer), (name, "w"));
    assert_eq!((info.stream_sequence, info.delivered, info.pending), (first.sequence, 1, 0));
    assert_eq!(message.headers.as_ref().unwrap().get("Trace").unwrap().as_str(), "7");
    message.ack_with(AckKind::Progress).await?;
    message.ack_with(AckKind::Nak(None)).await?;

    let message = messages.next().await.unwrap()?;
    assert_eq!(message.info()?.delivered, 2);
    message.double_ack().await?;
    let info = consumer.info().await?;
    assert_eq!((info.num_ack_pending, info.config.num_replicas), (0, 1));
    Ok(())
}

async fn push(js: &jetstream::Context, stream: &stream::Stream, name: &str) -> Outcome {
    let subject = format!("{name}.push");
    let config = consumer::push::Config {
        durable_name: Some("p".into()),
        filter_subject: subject.clone(),
        deliver_subject: format!("deliver.{name}"),
        ..Default::default()
    };
    let mut messages = stream.create_consumer(config).await?.messages().await?;
    js.publish(subject, "two".into()).await?.await?;
    let message = messages.next().await.unwrap()?;
    assert_eq!(message.info()?.consumer_sequence, 1);
    message.double_ack().await
}

async fn manage(js: &jetstream::Context, stream: &mut stream::Stream, name: &str) -> Outcome {
    let stored = js.publish(format!("{name}.other"), "three".into()).await?.await?;
    assert_eq!(stream.get_raw_message(stored.sequence).await?.payload, "three");
    assert_eq!(stream.info().await?.state.messages, 1);
    assert_eq!(stream.consumers().try_collect::<Vec<_>>().await?.len(), 2);
    assert!(js.streams().try_collect::<Vec<_>>().await?.iter().any(|s| s.config.name == name));
    assert!(js.query_account().await?.streams >= 1);
    assert_eq!(stream.purge().await?.purged, 1);
    assert!(stream.delete_consumer("w").await?.success);
    assert!(js.delete_stream(name).await?.success);
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().collect();
    let (url, name) = (&arguments[2], &arguments[3]);
    let client = async_nats::connect(url).await?;
    request_and_reply(&client).await?;

    let js = jetstream::new(client);
    let config = stream::Config {
        name: name.clone(),
        subjects: vec![format!("{name}.>")],
        retention: stream::RetentionPolicy::WorkQueue,
        ..Default::default()
    };
    let mut stream = js.create_stream(config).await?;
    pull(&js, &stream, name).await?;
    push(&js, &stream, name).await?;
    manage(&js, &mut stream, name).await
}
