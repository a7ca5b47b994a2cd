# Rails makes bigint keys, `t.integer` is a common way to refer to them, and `last` orders by id.
require "active_record"

$stdout.sync = true
ActiveRecord::Base.establish_connection(adapter: "postgresql", database: ENV.fetch("PGDATABASE"))
ActiveRecord::Migration.verbose = false

class CreatePosts < ActiveRecord::Migration[6.1]
  def change
    create_table(:posts) { |t| t.string :title }
    create_table(:comments) { |t| t.integer :post_id }
    add_foreign_key :comments, :posts
  end
end

class Post < ActiveRecord::Base
  has_many :comments
end

class Comment < ActiveRecord::Base
  belongs_to :post
end

ActiveRecord::Migrator.new(:up, [CreatePosts.new("CreatePosts", 1)], ActiveRecord::SchemaMigration).migrate
puts "ready"
$stdin.each_line(chomp: true) do |step|
  Post.transaction { Post.create!(title: step).comments.create! }
  puts [Post.last.title, Comment.last.post.title, Post.count].join(" ")
end
