"""Storage interfaces and engines. This layer stores opaque bytes and knows nothing about rooms."""
