// What applications do with the SDK for JavaScript and its defaults, in the bucket $B: sdk.mjs COMMAND [ARGUMENTS]

import { createHash } from "node:crypto";
import fs from "node:fs";
import { createRequire } from "node:module";
import { dirname } from "node:path";
import { Readable } from "node:stream";

// Unlike `import`, this looks in NODE_PATH.
const require = createRequire(import.meta.url);
const { S3, GetObjectCommand, PutObjectCommand, paginateListObjectsV2 } = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const client = new S3({ endpoint: process.env.AWS_ENDPOINT_URL, region: process.env.AWS_DEFAULT_REGION });
const Bucket = process.env.B;

async function* names(Prefix) {
  for await (const page of paginateListObjectsV2({ client, pageSize: 2 }, { Bucket, Prefix })) {
    for (const { Key } of page.Contents ?? []) yield Key.slice(Prefix.length);
  }
}

const commands = {
  async sync(from, to) {
    for (const name of fs.readdirSync(from, { recursive: true })) {
      if (!fs.statSync(from + name).isFile()) continue;
      await new Upload({ client, params: { Bucket, Key: to + name, Body: fs.createReadStream(from + name) } }).done();
    }
    for await (const name of names(to)) {
      if (!fs.existsSync(from + name)) await client.deleteObject({ Bucket, Key: to + name });
    }
  },
  async move(from, to) {
    for await (const name of names(from)) {
      await client.copyObject({ Bucket, Key: to + name, CopySource: encodeURIComponent(`${Bucket}/${from}${name}`) });
      await client.deleteObjects({ Bucket, Delete: { Objects: [{ Key: from + name }] } });
    }
  },
  async fetch(from, to) {
    for await (const name of names(from)) {
      fs.mkdirSync(dirname(to + name), { recursive: true });
      await fs.promises.writeFile(to + name, (await client.getObject({ Bucket, Key: from + name })).Body);
    }
  },
  // The whole file is one chunk of aws-chunked.
  async put(Key) {
    const bytes = fs.readFileSync(Key);
    const labels = { Tagging: "queue=sales", Metadata: { call_id: "7" } };
    await client.putObject({ Bucket, Key, Body: Readable.from([bytes]), ContentLength: bytes.length, ...labels });
  },
  async link(Key) {
    console.log(await getSignedUrl(client, new GetObjectCommand({ Bucket, Key })));
  },
  async "upload-link"(Key, body) {
    const ChecksumSHA256 = body && createHash("sha256").update(body).digest("base64");
    console.log(await getSignedUrl(client, new PutObjectCommand({ Bucket, Key, ChecksumSHA256 })));
  },
  // The requests of lib/record and lib/utils/storage-utils.js in jambonz-api-server.
  async jambonz(account, Key, file) {
    const { endpoint, name, access_key_id, secret_access_key } = JSON.parse(account).bucket_credential;
    const credentials = { accessKeyId: access_key_id, secretAccessKey: secret_access_key };
    const s3 = new S3({ endpoint, credentials, region: "us-east-1", forcePathStyle: true });
    await s3.putObject({ Bucket: name, Key: "jambonz-sample.text", Body: "Hello" });
    const Metadata = { callId: "1@10.2.0.1", from: "+41445550100", originatingSipTrunkName: "My  trunk" };
    const { UploadId } = await s3.createMultipartUpload({ Bucket: name, Key, Metadata });
    const [upload, Parts] = [{ Bucket: name, Key, UploadId }, []];
    for await (const Body of fs.createReadStream(file, { highWaterMark: 5 << 20 })) {
      const PartNumber = Parts.length + 1;
      // The SDK sends a checksum with each part, which the completion does not repeat.
      Parts.push({ PartNumber, ETag: (await s3.uploadPart({ ...upload, PartNumber, Body })).ETag });
    }
    await s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
    await fs.promises.writeFile("back.wav", (await s3.getObject({ Bucket: name, Key })).Body);
  },
};

await commands[process.argv[2]](...process.argv.slice(3));
