# SPDX-License-Identifier: Apache-2.0
"""Embeds sentences with all-MiniLM-L6-v2. Only a worker calls load(), so the web server needs none of these packages."""
import functools

NAME = "Xenova/all-MiniLM-L6-v2"

@functools.cache
def load():
    import onnxruntime
    from huggingface_hub import hf_hub_download
    from tokenizers import Padding, Tokenizer, Truncation

    tokenizer = Tokenizer.from_file(hf_hub_download(NAME, "tokenizer.json"))
    tokenizer.padding = Padding()    # to the longest text of each batch
    tokenizer.truncation = Truncation(256)
    return tokenizer.compile(), onnxruntime.InferenceSession(hf_hub_download(NAME, "onnx/model.onnx"))

def embed(texts: list[str]) -> list[list[float]]:
    import numpy

    tokenizer, session = load()
    encodings = tokenizer.encode_batch(texts)
    ids = numpy.array([encoding.ids for encoding in encodings])
    mask = numpy.array([encoding.attention_mask for encoding in encodings])
    tokens = session.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": numpy.zeros_like(ids)})[0]
    sums = (tokens * mask[:, :, None]).sum(axis=1)
    return (sums / numpy.linalg.norm(sums, axis=1, keepdims=True)).tolist()
