# Each resource of the AWS provider that Mews supports. `run` sets the endpoint and the key in the environment.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

provider "aws" {
  region                      = "us-east-1"
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  max_retries                 = 2
}

variable "stage" {
  description = "A second value changes the resources in place."
  type        = string
}

resource "aws_s3_bucket" "site" {
  bucket        = "site"
  force_destroy = true
  tags          = { team = "web", stage = var.stage }
}

resource "aws_s3_bucket_ownership_controls" "site" {
  bucket = aws_s3_bucket.site.id
  rule { object_ownership = "BucketOwnerPreferred" }
}

resource "aws_s3_bucket_public_access_block" "site" {
  bucket                  = aws_s3_bucket.site.id
  restrict_public_buckets = var.stage == "first"
}

resource "aws_s3_bucket_acl" "site" {
  bucket     = aws_s3_bucket.site.id
  acl        = "public-read"
  depends_on = [aws_s3_bucket_ownership_controls.site, aws_s3_bucket_public_access_block.site]
}

resource "aws_s3_bucket_policy" "site" {
  bucket = aws_s3_bucket.site.id
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Principal = "*", Action = "s3:GetObject", Resource = "${aws_s3_bucket.site.arn}/${var.stage}/*" }]
  })
}

resource "aws_s3_bucket_cors_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  cors_rule {
    id              = var.stage
    allowed_methods = ["GET", "PUT"]
    allowed_origins = ["https://example.org"]
    allowed_headers = ["*"]
    expose_headers  = ["ETag"]
    max_age_seconds = 600
  }
  cors_rule {
    allowed_methods = ["GET"]
    allowed_origins = ["*"]
  }
}

resource "aws_s3_bucket_website_configuration" "site" {
  # The policy limits the website, so it is created before the website and deleted after it.
  depends_on = [aws_s3_bucket_policy.site]

  bucket = aws_s3_bucket.site.id
  index_document { suffix = "index.html" }
  error_document { key = "${var.stage}.html" }
  routing_rule {
    condition { key_prefix_equals = "docs/" }
    redirect { replace_key_prefix_with = "manual/" }
  }
}

resource "aws_s3_bucket_notification" "site" {
  bucket = aws_s3_bucket.site.id
  queue {
    queue_arn     = "arn:mews:webhook:::events"
    events        = ["s3:ObjectCreated:*"]
    filter_prefix = "${var.stage}/"
  }
}

resource "aws_s3_object" "index" {
  bucket        = aws_s3_bucket.site.id
  key           = "index.html"
  content       = var.stage
  content_type  = "text/html"
  cache_control = "max-age=60"
  metadata      = { colour = "blue" }
  tags          = { stage = var.stage }
}

resource "aws_s3_object_copy" "index" {
  bucket            = aws_s3_bucket.site.id
  key               = "copy.html"
  source            = "${aws_s3_bucket.site.id}/${aws_s3_object.index.key}"
  tagging_directive = "REPLACE"
}

resource "aws_s3_bucket" "archive" {
  bucket              = "archive"
  force_destroy       = true
  object_lock_enabled = true
}

resource "aws_s3_bucket_versioning" "archive" {
  bucket = aws_s3_bucket.archive.id
  versioning_configuration { status = "Enabled" }
}

resource "aws_s3_bucket_object_lock_configuration" "archive" {
  bucket = aws_s3_bucket_versioning.archive.id
  rule {
    default_retention {
      mode = "GOVERNANCE"
      days = length(var.stage)
    }
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "archive" {
  bucket = aws_s3_bucket.archive.id
  rule {
    apply_server_side_encryption_by_default { sse_algorithm = "AES256" }
    bucket_key_enabled       = true
    blocked_encryption_types = [var.stage == "first" ? "SSE-C" : "NONE"]
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "archive" {
  bucket = aws_s3_bucket_versioning.archive.id
  rule {
    id     = "all"
    status = "Enabled"
    filter {}
    abort_incomplete_multipart_upload { days_after_initiation = 7 }
    expiration { expired_object_delete_marker = true }
    noncurrent_version_expiration {
      noncurrent_days           = 30
      newer_noncurrent_versions = 3
    }
  }
  rule {
    id     = "logs"
    status = "Enabled"
    filter {
      and {
        prefix                   = "logs/"
        tags                     = { stage = var.stage }
        object_size_greater_than = 1024
      }
    }
    expiration { days = 90 }
  }
}

resource "aws_s3_object" "empty" {
  bucket        = aws_s3_bucket.archive.id
  key           = "empty"
  content       = ""
  force_destroy = true
  depends_on    = [aws_s3_bucket_object_lock_configuration.archive, aws_s3_bucket_server_side_encryption_configuration.archive]
  # The default retention of the bucket sets them.
  lifecycle { ignore_changes = [object_lock_mode, object_lock_retain_until_date] }
}
