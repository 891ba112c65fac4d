"""Times every everyday operation through each interface, at a usual size and at ten times that, beside its peer."""
