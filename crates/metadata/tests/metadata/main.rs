//! The controller, the image and the config definitions through the public API.

mod controller;
mod image;
mod reference;
