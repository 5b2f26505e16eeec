# A bucket with each setting that it takes, and objects in it.
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" {}
variable "bucket" {}

provider "aws" {
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_region_validation      = true
  skip_requesting_account_id  = true
  s3_use_path_style           = true
  max_retries                 = 1
  endpoints {
    s3        = var.endpoint
    s3control = var.endpoint
  }
}

resource "aws_s3_bucket" "calls" {
  bucket        = var.bucket
  force_destroy = true
}

resource "aws_s3_bucket_versioning" "calls" {
  bucket = aws_s3_bucket.calls.id
  versioning_configuration { status = "Enabled" }
}

resource "aws_s3_bucket_lifecycle_configuration" "calls" {
  bucket = aws_s3_bucket.calls.id
  rule {
    id     = "ninety-days"
    status = "Enabled"
    filter { prefix = "calls/" }
    expiration { days = 90 }
    noncurrent_version_expiration { noncurrent_days = 1 }
  }
  rule {
    id     = "leftovers"
    status = "Enabled"
    filter {}
    expiration { expired_object_delete_marker = true }
    abort_incomplete_multipart_upload { days_after_initiation = 2 }
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "calls" {
  bucket = aws_s3_bucket.calls.id
  rule {
    apply_server_side_encryption_by_default { sse_algorithm = "AES256" }
  }
}

resource "aws_s3_bucket_public_access_block" "calls" {
  bucket                  = aws_s3_bucket.calls.id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_ownership_controls" "calls" {
  bucket = aws_s3_bucket.calls.id
  rule { object_ownership = "BucketOwnerEnforced" }
}

resource "aws_s3_bucket_acl" "calls" {
  bucket = aws_s3_bucket.calls.id
  acl    = "private"
}

resource "aws_s3_object" "call" {
  bucket           = aws_s3_bucket.calls.id
  for_each         = toset(["short.wav", "long.wav"])
  key              = "calls/${each.key}"
  source           = each.key
  content_encoding = "identity"
  metadata         = { subject = "c-9" }
  tags             = { queue = "sales" }
}
