//! Small and full volumes: the broker keeps running, and always starts.
