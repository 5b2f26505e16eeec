# Requests of S3 as a recorder and a player send them.
$ as tina; eval "$(holdfast s3-credentials)"
$ s3 PUT /tapes -H 'x-amz-bucket-object-lock-enabled: true'
  200
$ s3 GET '/tapes?versioning='
  200
  content-type: application/xml
  Status Enabled
$ s3 GET '/tapes?location='
  200
  content-type: application/xml
  eu
$ s3 GET /tapes/a.wav
  403
  content-type: application/xml
  Code AccessDenied
  RequestId …
$ HOLDFAST_TOKEN=$(holdfast service-accounts create acme-tapes --role agent --table acme/tapes); eval "$(holdfast s3-credentials)"
$ s3 PUT /tapes/2026/a.wav -H 'content-type: audio/wav' -H 'x-amz-meta-agent: ann' -H 'x-amz-checksum-crc32: pWgbIw==' -d wrong
  400
  content-type: application/xml
  Code BadDigest
  RequestId …
$ s3 PUT /tapes/2026/a.wav -H 'content-type: audio/wav' -H 'x-amz-meta-agent: ann' -d 0123456789
  200
  etag: "781e5e245d69b566979b86e28d23f2c7"
$ s3 PUT /tapes/2026/a.wav -H 'if-none-match: *' -d again
  412
  content-type: application/xml
  Code PreconditionFailed
  RequestId …
$ s3 GET /tapes/2026/a.wav
  200
  content-type: audio/wav
  etag: "781e5e245d69b566979b86e28d23f2c7"
  x-amz-meta-agent: ann
  0123456789
$ s3 GET /tapes/2026/a.wav -H 'range: bytes=2-4'
  206
  content-range: bytes 2-4/10
  content-type: audio/wav
  etag: "781e5e245d69b566979b86e28d23f2c7"
  x-amz-meta-agent: ann
  234
$ s3 GET /tapes/2026/a.wav -H 'range: bytes=20-'
  416
  content-range: bytes */10
  content-type: application/xml
  Code InvalidRange
  RequestId …
$ s3 GET /tapes/2026/a.wav -H 'if-none-match: "781e5e245d69b566979b86e28d23f2c7"'
  304
  etag: "781e5e245d69b566979b86e28d23f2c7"
$ s3 PUT /tapes/b.wav -H 'x-amz-copy-source: /tapes/2026/a.wav'
  200
  content-type: application/xml
  ETag "781e5e245d69b566979b86e28d23f2c7"
  LastModified …
$ s3 PUT '/tapes/b.wav?tagging=' -d '<Tagging><TagSet><Tag><Key>queue</Key><Value>sales</Value></Tag></TagSet></Tagging>'
  200
$ s3 GET '/tapes/b.wav?tagging='
  200
  content-type: application/xml
  Key queue
  Value sales
$ ID=$(s3 POST '/tapes/c.wav?uploads=' | sed -n 's/^UploadId //p')
$ s3 PUT "/tapes/c.wav?partNumber=1&uploadId=$ID" -d 0123456789
  200
  etag: "781e5e245d69b566979b86e28d23f2c7"
$ s3 POST "/tapes/c.wav?uploadId=$ID" -d '<CompleteMultipartUpload><Part><PartNumber>1</PartNumber>
>   <ETag>"781e5e245d69b566979b86e28d23f2c7"</ETag></Part></CompleteMultipartUpload>' # may grow
  200
  content-type: application/xml
  Bucket tapes
  ETag "8e938564cd1410f0ec1c1781466a6738-1"
  Key c.wav
  Location https://127.0.0.1:26406/tapes/c.wav
$ s3 GET '/tapes?delimiter=%2F&list-type=2' # may grow
  200
  content-type: application/xml
  Name tapes
  MaxKeys 1000
  KeyCount 3
  IsTruncated false
  ETag "781e5e245d69b566979b86e28d23f2c7"
  Key b.wav
  LastModified …
  Size 10
  StorageClass STANDARD
  ETag "8e938564cd1410f0ec1c1781466a6738-1"
  Key c.wav
  LastModified …
  Size 10
  StorageClass STANDARD
  Prefix 2026/
  Delimiter /
$ s3 DELETE /tapes/b.wav
  204
  x-amz-delete-marker: true
$ s3 GET /tapes/b.wav
  404
  content-type: application/xml
  x-amz-delete-marker: true
  Code NoSuchKey
  RequestId …
$ s3 GET '/tapes?prefix=b&versions=' | sort # may grow
  200
  DisplayName acme
  DisplayName acme
  ETag "781e5e245d69b566979b86e28d23f2c7"
  ID acme
  ID acme
  IsLatest false
  IsLatest true
  IsTruncated false
  Key b.wav
  Key b.wav
  LastModified …
  LastModified …
  MaxKeys 1000
  Name tapes
  Prefix b
  Size 10
  StorageClass STANDARD
  VersionId …
  VersionId …
  content-type: application/xml
$ s3 PUT /tapes/d.wav -H 'x-amz-object-lock-mode: COMPLIANCE' -H 'x-amz-object-lock-retain-until-date: 2028-01-01T00:00:00Z' \
>   -H 'content-md5: eB5eJF1ptWaXm4bijSPyxw==' -d 0123456789
  200
  etag: "781e5e245d69b566979b86e28d23f2c7"
$ s3 GET '/tapes/d.wav?retention='
  200
  content-type: application/xml
  Mode COMPLIANCE
  RetainUntilDate 2028-01-01T00:00:00.000Z
$ s3 DELETE "/tapes/d.wav?versionId=$(s3 GET '/tapes?prefix=d&versions=' | sed -n 's/^VersionId //p')"
  403
  content-type: application/xml
  Code AccessDenied
  RequestId …
$ s3 GET /none/a.wav
  404
  content-type: application/xml
  Code NoSuchBucket
  RequestId …
$ AWS_SECRET_ACCESS_KEY=wrong s3 GET /tapes/2026/a.wav
  403
  content-type: application/xml
  Code SignatureDoesNotMatch
  RequestId …
