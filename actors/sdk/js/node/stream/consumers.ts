// `node:stream/consumers`.
import { Buffer } from "../buffer.ts";

type Source = AsyncIterable<BlobPart>;

const blob = async (source: Source): Promise<Blob> => new Blob(await Array.fromAsync(source));
const arrayBuffer = async (source: Source): Promise<ArrayBuffer> => (await blob(source)).arrayBuffer();
const buffer = async (source: Source): Promise<Buffer> => Buffer.from(await arrayBuffer(source));
const text = async (source: Source): Promise<string> => new TextDecoder().decode(await arrayBuffer(source));
const json = async (source: Source): Promise<unknown> => JSON.parse(await text(source));

export default { arrayBuffer, blob, buffer, json, text };
