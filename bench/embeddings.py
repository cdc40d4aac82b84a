#!/usr/bin/env python3
"""Writes all-MiniLM-L6-v2's embeddings of Debian's package descriptions, for `vectors.py` (bench/README.md)."""

from __future__ import annotations

import argparse
import re
import subprocess
from pathlib import Path

import numpy  # type: ignore[import-not-found]
import onnxruntime  # type: ignore[import-not-found]
from huggingface_hub import hf_hub_download  # type: ignore[import-not-found]
from tokenizers import Tokenizer  # type: ignore[import-not-found]

MODEL = "Xenova/all-MiniLM-L6-v2"
AT_ONCE = 64


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("output", type=Path, help="gets the vectors as big-endian floats, in a seeded random order")
    output = parser.parse_args().output
    packages = subprocess.run(["apt-cache", "dumpavail"], check=True, stdout=subprocess.PIPE, text=True).stdout
    # The model ignores case, and equal vectors would make the nearest ten ambiguous.
    texts = {text.lower() for text in re.findall(r"^Description(?:-en)?: (.+)$", packages, re.MULTILINE)}
    if not texts:
        raise SystemExit("apt knows no packages; run apt-get update")
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    tokenizer.enable_padding()
    onnxruntime.disable_telemetry_events()
    model = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"))
    ordered, parts = sorted(sorted(texts), key=len), []
    for first in range(0, len(ordered), AT_ONCE):
        encoded = tokenizer.encode_batch(ordered[first : first + AT_ONCE])
        ids, mask = numpy.array([it.ids for it in encoded]), numpy.array([it.attention_mask for it in encoded])
        words = model.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": 0 * ids})[0]
        sums = (words * mask[:, :, None]).sum(axis=1)
        parts.append(sums / numpy.linalg.norm(sums, axis=1, keepdims=True))
    vectors = numpy.random.default_rng(1).permutation(numpy.concatenate(parts))
    vectors.astype(">f4").tofile(output)
    print(f"{len(vectors)} vectors of {vectors.shape[1]} floats")


if __name__ == "__main__":
    main()
