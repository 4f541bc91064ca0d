# SPDX-License-Identifier: Apache-2.0
import asyncio

import model
import ringpost
from fastapi import FastAPI, HTTPException
from opentelemetry import trace
from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor
from opentelemetry.sdk.trace import TracerProvider, export
from pydantic import BaseModel
from ringpost.opentelemetry import TracingHook

provider = TracerProvider()
provider.add_span_processor(export.BatchSpanProcessor(export.ConsoleSpanExporter()))
trace.set_tracer_provider(provider)
app = ringpost.App(hooks=[TracingHook()])
api = FastAPI()
FastAPIInstrumentor.instrument_app(api)

class Document(BaseModel):
    pages: list[list[str]]    # the sentences of each page

@app.on_start(queue="embeddings")    # runs in the worker, before it takes jobs
def load():
    model.load()

@app.batch(size=16, idempotent=True, queue="embeddings")    # serves only jobs, so its queue stays in memory
def embed(texts: list[str]) -> list[list[float]]:
    return model.embed(texts)

@app.function(time_limit=600)
async def ingest(doc: Document) -> list[list[float]]:
    vectors = []
    for number, page in enumerate(doc.pages, 1):
        vectors += await asyncio.gather(*map(embed.acall, page))
        ringpost.progress(f"page {number} of {len(doc.pages)}")
    return vectors

@api.get("/embedding")
async def embedding(text: str) -> list[float]:
    return await embed.options(priority=9).acall(text)    # overtakes the sentences of documents

@api.post("/documents", status_code=202)
async def upload(doc: Document) -> dict:
    return {"id": (await ingest.asubmit(doc)).id}

@api.get("/documents/{id}")
async def download(id: str) -> dict:
    try:
        status = await ingest.task(id).astatus()
        vectors = await ingest.task(id).aresult() if status.state == "succeeded" else None
    except ringpost.JobError as error:
        raise HTTPException(404 if error.code == ringpost.codes.NOT_FOUND else 503, error.code)
    return {"state": status.state, "progress": status.progress, "vectors": vectors}
