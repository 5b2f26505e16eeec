// The types of requests and responses, taken from the document of the API.
export {};
